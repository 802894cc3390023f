# Vagrant 2.3 crashes on a network whose IPAM.Config is null. Shoal and current versions of dockerd return that for the
# networks `host` and `none`.

require Vagrant.source_root.join("plugins/providers/docker/driver").to_s

module Shoal
  module NetworksWithoutSubnets
    def inspect_network(*)
      super&.each { |network| network["IPAM"]["Config"] ||= [] }
    end
  end
end

VagrantPlugins::DockerProvider::Driver.prepend(Shoal::NetworksWithoutSubnets)
