# The size of the swarm, and a provisioner that joins a machine to it.

require "fileutils"
require "json"
require "shellwords"

module Shoal
  Node = Struct.new(:name, :role, :address)

  # Remembers the size, so that later commands such as `vagrant destroy` see the same machines.
  class Swarm
    ROLES = {
      "manager" => { variable: "SHOAL_MANAGERS", default: 3, allowed: 1..9, offset: 10 },
      "worker" => { variable: "SHOAL_WORKERS", default: 2, allowed: 0..200, offset: 20 },
    }.freeze

    attr_reader :nodes

    def initialize(state_directory)
      file = File.join(state_directory, "swarm.json")
      saved = File.exist?(file) ? JSON.parse(File.read(file)) : {}
      counts = ROLES.to_h { |role, rules| [role, count(rules, saved.fetch(role, rules[:default]))] }
      @nodes = counts.flat_map do |role, count|
        (1..count).map { |number| Node.new("#{role[0]}#{number}", role, "192.168.56.#{ROLES[role][:offset] + number}") }
      end
      existing = Dir.glob("machines/*/*/id", base: state_directory).map { |path| path.split("/")[1] }
      lost = existing - @nodes.map(&:name)
      abort "The swarm cannot shrink while #{lost.join(", ")} exist. Run: vagrant destroy #{lost.join(" ")}" if lost.any?
      FileUtils.mkdir_p(state_directory)
      File.write(file, JSON.generate(counts)) if counts != saved
    end

    private

    def count(rules, otherwise)
      text = ENV.fetch(rules[:variable], otherwise.to_s)
      number = Integer(text, 10, exception: false)
      return number if rules[:allowed].cover?(number)

      abort "#{rules[:variable]} is #{text.inspect}. Use a number from #{rules[:allowed].min} to #{rules[:allowed].max}."
    end
  end

  class JoinConfig < Vagrant.plugin("2", :config)
    attr_accessor :node, :first
  end

  # Creates the swarm on the first manager, and joins every other machine. A member stays as it is.
  class Join < Vagrant.plugin("2", :provisioner)
    def provision
      return unless docker(@machine, "info", "--format", "{{.Swarm.LocalNodeState}}") == "inactive"

      node, first = config.node, config.first
      if node == first
        docker(@machine, "swarm", "init", "--advertise-addr", node.address)
      else
        token = docker(running(first), "swarm", "join-token", "-q", node.role)
        docker(@machine, "swarm", "join", "--token", token, "--advertise-addr", node.address, "#{first.address}:2377")
      end
      @machine.ui.info("#{node.name} is a #{node.role} of the swarm")
    end

    private

    def running(node)
      machine = @machine.env.machine(node.name.to_sym, @machine.provider_name)
      return machine if machine.state.id == :running

      raise Vagrant::Errors::CLIInvalidUsage, help: "#{node.name} has the join token. Run: vagrant up #{node.name}"
    end

    def docker(machine, *words)
      output = +""
      machine.communicate.sudo(["docker", *words].shelljoin) { |stream, data| output << data if stream == :stdout }
      output.strip
    end
  end

  class Plugin < Vagrant.plugin("2")
    name "shoal-swarm"
    config(:shoal_swarm, :provisioner) { JoinConfig }
    provisioner(:shoal_swarm) { Join }
  end
end
