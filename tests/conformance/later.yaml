# What the API versions after 1.24 add, change and take away: each a promise, named VERSION/ENTRY.PART.
#
#   text    the change
#   older   what clients of older versions see instead, where engines look at the client's version
#   for     it concerns Windows, BuildKit, CSI volumes, experimental engines or containerd's image store alone

"1.25":
  general.version-prefix: "the documents ask for a version in every path; dockerd still serves bare paths, at its newest version"
  general.headers.Api-Version: "header on every answer: the newest version the daemon serves, whichever was asked for"
  general.headers.Docker-Experimental: "header on every answer, true or false"
  general.not-in-swarm.status.503: "a swarm call on a node that is no manager is answered 503"
  containers.list.query.filters.health: "by state of the health check: starting, healthy, unhealthy or none"
  containers.list.query.filters.is-task: "true: only containers of swarm tasks; false: only the others"
  containers.list.query.filters.status.removing: "the status filter takes removing"
  containers.inspect.response.State.Status.removing: "a container under removal shows as removing, in the list too"
  "containers.inspect.response.Mounts[].Type": "kind of each mount: bind, volume, tmpfs (npipe, cluster later)"
  "containers.list.response.[].Mounts[].Type": "as containers.inspect.response.Mounts[].Type"
  containers.create.body.StopTimeout: "seconds between the stop signal and the kill when a stop or restart names none; part of image configurations too"
  containers.create.body.HostConfig.AutoRemove:
    text: "the daemon removes the container, with its anonymous volumes, once it has ended; refused together with a restart policy"
    older: "ignored: the client does the removing"
  containers.create.body.HostConfig.Mounts: "typed mounts (bind, volume, tmpfs), to be combined with Binds, Volumes and Tmpfs; a bind source that is missing is an error, not a new directory"
  containers.create.body.HostConfig.NanoCpus: "processor quota in billionths of a CPU; refused together with CpuPeriod or CpuQuota"
  containers.create.body.HostConfig.CpuRealtimePeriod: "real-time scheduler period in microseconds, on kernels with real-time groups"
  containers.create.body.HostConfig.CpuRealtimeRuntime: "real-time scheduler runtime in microseconds within that period"
  containers.create.body.HostConfig.CpuCount:
    text: "number of processors for the container"
    for: "windows"
  containers.create.body.HostConfig.Init: "an init of the daemon's runs as process 1, passes signals on and reaps; null takes the daemon's default"
  containers.create.body.HostConfig.InitPath: "another program to use as that init (gone from 1.29 on)"
  containers.create.body.HostConfig.LogConfig.Config.mode: "option of every log driver: blocking or non-blocking, with max-buffer-size for the latter's buffer"
  containers.create.body.HostConfig.RestartPolicy.Name.checked: "unknown restart policies, and retry counts with other policies than on-failure, are refused; in updates too"
  containers.create.body.NetworkingConfig.IPAMConfig.checked: "IPAMConfig with addresses that are none is refused at create"
  containers.update.body.CpuRealtimePeriod: "both real-time values can be changed later"
  containers.update.body.CpuRealtimeRuntime: "as containers.update.body.CpuRealtimePeriod"
  containers.remove.status.409: "a second removal of a container while the first is under way is refused, with `removal of container NAME is already in progress`"
  containers.stats.response.name: "stats also carry the container's name and id, and when the previous sample was taken (preread)"
  containers.stats.response.id: "as containers.stats.response.name"
  containers.stats.response.preread: "as containers.stats.response.name"
  containers.stats.response.num_procs:
    text: "processor count and storage counters of Windows stats"
    for: "windows"
  containers.stats.response.storage_stats:
    text: "as containers.stats.response.num_procs"
    for: "windows"
  containers.stats.response.memory_stats.commitbytes:
    text: "as containers.stats.response.num_procs"
    for: "windows"
  containers.stats.response.memory_stats.commitpeakbytes:
    text: "as containers.stats.response.num_procs"
    for: "windows"
  containers.stats.response.memory_stats.privateworkingset:
    text: "as containers.stats.response.num_procs"
    for: "windows"
  "containers.stats.response.networks.<name>.endpoint_id":
    text: "as containers.stats.response.num_procs"
    for: "windows"
  "containers.stats.response.networks.<name>.instance_id":
    text: "as containers.stats.response.num_procs"
    for: "windows"
  containers.start.query.checkpoint: "start from a checkpoint, with checkpoint-dir for where it lies"
  containers.start.query.checkpoint-dir: "as containers.start.query.checkpoint"
  containers.checkpoints.get: "lists a container's checkpoints"
  containers.checkpoint-create.post: "freezes a container's state to disk"
  containers.checkpoint-remove.delete: "removes a checkpoint"
  containers.prune.post: "removes every container that does not run; answers what went and the bytes won back; 409 while another prune runs"
  exec.create.body.Env: "more environment for the command, on top of the container's"
  exec.resize.status.200: "success is 200; sizes that are no numbers are 400"
  exec.resize.status.400: "as exec.resize.status.200"
  exec.inspect.response.Pid: "process id on the host; 0 before the start"
  images.list.query.filters.reference: "names by pattern (shell globs), replaces the parameter filter"
  "images.list.response.[].SharedSize": "bytes shared with other images; -1 where not computed"
  "images.list.response.[].Containers": "number of containers that use the image; -1 in the list, counted in system/df"
  images.inspect.response.OsVersion: "operating system version of the image, where it has one"
  images.inspect.response.RootFS.BaseLayer:
    text: "gone from the document; only Windows images ever had it (gone from 1.25 on)"
    for: "windows"
  images.prune.post: "removes dangling images, or with dangling=false all that no container uses; answers like images.remove plus the bytes won back"
  images.build.query.networkmode: "network of the RUN steps: bridge, host, none, container:ID or a network's name"
  images.build.query.cachefrom: "JSON list of images whose layers may serve as build cache"
  images.build.query.squash: "one layer for the whole build; refused unless the daemon is experimental"
  images.build.query.securityopt:
    text: "credential spec for the steps; refused on Linux"
    for: "windows"
  images.build.status.400: "a Dockerfile that does not parse is refused before the build starts"
  misc.info.response.SecurityOptions:
    text: "items are key=value lists such as name=seccomp,profile=builtin; userns joins them"
    older: "bare names only, and ExecutionDriver `<not supported>`"
  misc.info.response.Isolation:
    text: "default isolation technology; empty on Linux"
    for: "windows"
  misc.info.response.InitBinary: "name of the init program for HostConfig.Init"
  misc.info.response.ContainerdCommit: "id and expected id of the builds of containerd, runc and init (each an object with ID and Expected)"
  misc.info.response.RuncCommit: "as misc.info.response.ContainerdCommit"
  misc.info.response.InitCommit: "as misc.info.response.ContainerdCommit"
  misc.version.response.MinAPIVersion: "oldest API version that the daemon serves"
  misc.df.get: "disk use of images, containers and volumes, with their sizes, users and counts"
  networks.inspect.response.Created: "when the network was made"
  networks.inspect.response.Attachable: "whether plain containers may join a swarm network"
  networks.inspect.response.Peers: "name and address of the nodes that take part in an overlay network; only in inspect"
  networks.create.body.Attachable: "plain containers of any node may join this swarm network"
  networks.list.path: "a trailing slash lists all networks, too"
  networks.prune.post: "removes networks of one's own that nothing uses, swarm networks too on a manager"
  volumes.inspect.response.Options: "driver options the volume was made with; in list and create too"
  volumes.inspect.response.UsageData: "size and number of users; only filled in system/df, absent elsewhere"
  volumes.remove.query.force: "a volume that its driver no longer knows, or that is unknown, is no error"
  volumes.list.query.filters.label: "by label, with or without a value"
  volumes.prune.post: "removes local volumes that no container uses"
  plugins.inspect.get: "the path ends in /json"
  plugins.inspect.response.Settings: "what can be set stands in Settings, the plugin's own description in Config, and Enabled tells whether it runs"
  plugins.inspect.response.Config: "as plugins.inspect.response.Settings"
  plugins.inspect.response.Enabled: "as plugins.inspect.response.Settings"
  plugins.privileges.get: "what a plugin of a registry would ask of the host, without installing it"
  plugins.pull.query.remote: "remote names the plugin to fetch, name the local name it gets; the answer is a stream of progress"
  plugins.pull.body: "the privileges granted (Name, Description, Value each), which must be those the plugin asks for"
  plugins.create.post: "makes a plugin from a tar of config.json and rootfs"
  plugins.set.post: "changes settings, KEY=VALUE each, of a disabled plugin"
  plugins.push.post: "sends a plugin to its registry"
  plugins.enable.query.timeout: "seconds to wait for the plugin; dockerd fails without the parameter"
  plugins.disable.query.force: "disables a plugin that is in use"
  plugins.remove.query.force: "removes a plugin that is enabled"
  nodes.inspect.response.Status.Addr: "address from which the node reaches the managers"
  nodes.update.path: "takes a node's name as well as its id"
  swarm.init.body.Spec.EncryptionConfig: "AutoLockManagers: a manager that restarts stays locked until it gets the unlock key"
  swarm.unlockkey.get: "the present unlock key (SWMKEY-1-...); empty when autolock is off"
  swarm.unlock.post: "unlocks this manager; 409 when it is not locked, 401 for a wrong key"
  swarm.update.query.rotateManagerUnlockKey: "replaces the unlock key"
  misc.info.response.Swarm.LocalNodeState.locked: "a locked manager says so here; other swarm calls answer 503 with `Swarm is encrypted and needs to be unlocked before it can be used. ...`"
  services.create.body.TaskTemplate.ContainerSpec.TTY: "a terminal for the container; OpenStdin keeps its input open"
  services.create.body.TaskTemplate.ContainerSpec.OpenStdin: "as services.create.body.TaskTemplate.ContainerSpec.TTY"
  services.create.body.TaskTemplate.ContainerSpec.Hostname: "host name of the container, templates allowed"
  services.create.body.TaskTemplate.ContainerSpec.Groups: "supplementary groups of the process"
  services.create.body.TaskTemplate.ContainerSpec.Hosts: "lines for /etc/hosts, each `address name ...`: not the order of ExtraHosts"
  services.create.body.TaskTemplate.ContainerSpec.DNSConfig: "Nameservers, Search and Options for resolv.conf"
  services.create.body.TaskTemplate.ContainerSpec.Healthcheck: "health check of the tasks; an unhealthy task is replaced"
  services.create.body.TaskTemplate.ContainerSpec.Secrets: "secrets as files under /run/secrets, by id and name, with owner and mode"
  services.create.body.TaskTemplate.ContainerSpec.Mounts.TmpfsOptions: "mounts of type tmpfs, with size and mode"
  services.create.body.TaskTemplate.ForceUpdate: "a changed counter replaces the tasks although nothing else differs"
  services.create.body.TaskTemplate.Placement.Constraints.node-platform: "constraints on node.platform.os and node.platform.arch"
  services.create.body.UpdateConfig.Monitor: "how long each updated task is watched for failure"
  services.create.body.UpdateConfig.MaxFailureRatio: "share of failed tasks that an update bears before its FailureAction"
  services.create.body.EndpointSpec.Ports.PublishMode: "ingress (the mesh) or host (only on nodes with a task)"
  services.create.response.Warnings: "list of warnings; null without any"
  services.update.response.Warnings: "an update answers with an object, not with an empty body"
  services.update.query.registryAuthFrom: "without a login header: take the login of spec (default) or previous-spec"
  services.update.path: "takes a service's name, or the beginning of its id"
  services.logs.get: "output of all tasks of a service, gathered by the managers"
  tasks.inspect.response.Labels: "labels and Name of the task itself"
  tasks.inspect.response.Name: "as tasks.inspect.response.Labels"
  tasks.inspect.response.Status.PortStatus: "ports that the task has on its node in publish mode host"
  secrets.list.get: "all secrets, without their data"
  secrets.create.post: "keeps a secret of up to 500 KiB; Data is base64; a name in use is 409"
  secrets.inspect.get: "one secret by id or name, without its data"
  secrets.remove.delete: "removes a secret; 400 while a service uses it"
  secrets.update.post: "changes labels alone; version guards against lost updates"
"1.26":
  plugins.upgrade.post: "puts another version in the place of a disabled plugin; settings stay"
  plugins.inspect.response.PluginReference: "name in the registry that the plugin came from"
"1.27":
  containers.stats.response.cpu_stats.online_cpus: "number of processors online; clients reckon percentages with it"
  containers.stats.response.precpu_stats.online_cpus: "as containers.stats.response.cpu_stats.online_cpus"
  misc.events.query.filters.plugin: "by plugin; plugin is a type of events, too"
  services.create.status.400: "a spec that can't be; for updates too"
  services.update.status.400: "as services.create.status.400"
"1.28":
  general.headers.OSType: "header on every answer: linux or windows"
  containers.list.query.filters.publish: "by published port: PORT, FROM-TO, with /tcp or /udp"
  containers.list.query.filters.expose: "by exposed port, written as for publish"
  containers.create.body.HostConfig.Mounts.Consistency: "default, consistent, cached or delegated; matters on macOS, kept elsewhere"
  containers.create.body.HostConfig.DeviceCgroupRules: "rules for the device cgroup, as `c 42:* rmw`"
  containers.update.body.NanoCpus: "the quota can be changed later"
  containers.attach-ws.frames:
    text: "binary frames"
    older: "text frames"
  containers.prune.query.filters.until: "only what was made before: timestamp, or duration before now; for images and networks too"
  images.prune.query.filters.until: "as containers.prune.query.filters.until"
  networks.prune.query.filters.until: "as containers.prune.query.filters.until"
  images.build.query.extrahosts: "more names for /etc/hosts of the steps"
  "networks.list.response.[].Containers":
    text: "no containers in the list any more; inspect has them (gone from 1.28 on)"
    older: "the list shows each network's containers"
  networks.inspect.query.verbose: "adds what the whole swarm has on the network (Services), not only this node"
  networks.inspect.response.Services: "with verbose: virtual address, ports and tasks of each service on the network"
  plugins.list.query.filters.capability: "by interface (volumedriver, authz ...) and by enabled=true"
  plugins.list.query.filters.enabled: "as plugins.list.query.filters.capability"
  swarm.init.body.Availability: "the node begins as active, pause or drain; for joins too"
  swarm.join.body.Availability: "as swarm.init.body.Availability"
  services.list.query.filters.mode: "replicated or global, later also replicated-job and global-job"
  services.create.body.TaskTemplate.ContainerSpec.ReadOnly: "read-only root file system"
  services.create.body.TaskTemplate.ContainerSpec.StopSignal: "signal that stops the container"
  services.create.body.TaskTemplate.Placement.Preferences: "spread tasks evenly over the values of a node label"
  services.create.body.UpdateConfig.FailureAction.rollback: "a failed update goes back to the previous spec; UpdateStatus.State has rollback_started, rollback_paused and rollback_completed"
  services.create.body.RollbackConfig: "how a rollback runs: the fields of UpdateConfig"
  services.update.query.rollback: "previous: the managers put the previous spec back, whatever the body says"
"1.29":
  containers.create.body.Healthcheck.StartPeriod: "time in which failed checks do not count; for services too"
  containers.prune.query.filters.label: "only with, or with label! only without, a label; for images, networks and volumes too"
  "containers.prune.query.filters.label!": "as containers.prune.query.filters.label"
  images.prune.query.filters.label: "as containers.prune.query.filters.label"
  "images.prune.query.filters.label!": "as containers.prune.query.filters.label"
  networks.prune.query.filters.label: "as containers.prune.query.filters.label"
  "networks.prune.query.filters.label!": "as containers.prune.query.filters.label"
  volumes.prune.query.filters.label: "as containers.prune.query.filters.label"
  "volumes.prune.query.filters.label!": "as containers.prune.query.filters.label"
  images.build.query.target: "stage of a multi-stage Dockerfile to build"
  networks.create.body.Ingress: "makes the network of the routing mesh; one at most"
  networks.inspect.response.Ingress: "whether this is the network of the routing mesh"
  networks.remove.ingress: "the mesh's network can be removed while no service publishes ports through it"
  networks.list.query.filters.scope: "swarm, global or local"
  services.inspect.query.insertDefaults: "fills defaults into the spec"
  services.create.body.TaskTemplate.ContainerSpec.Privileges: "SELinuxContext for the container; CredentialSpec for Windows accounts"
  services.create.body.UpdateConfig.Order: "stop-first (default) or start-first; RollbackConfig has it too"
  services.create.body.RollbackConfig.Order: "as services.create.body.UpdateConfig.Order"
  tasks.logs.get: "output of one task"
  plugins.inspect.response.Config.IpcHost: "whether the plugin shares the host's IPC and PID spaces, and for which Docker it was made"
  plugins.inspect.response.Config.PidHost: "as plugins.inspect.response.Config.IpcHost"
  plugins.inspect.response.Config.DockerVersion: "as plugins.inspect.response.Config.IpcHost"
"1.30":
  containers.wait.query.condition:
    text: "not-running (default), next-exit or removed; any other is 400"
    older: "ignored: not-running"
  containers.wait.headers-at-once:
    text: "status 200 and headers go out as soon as the wait is registered"
    older: "nothing is sent before the container has ended"
  containers.archive-put.query.copyUIDGID: "files keep the owner of the archive"
  "containers.create.body.NetworkingConfig.EndpointsConfig.<network>.DriverOpts": "options for the network driver, for this endpoint; in answers and for connect too"
  images.build.response.aux:
    text: "objects with aux.ID name each image made, the last one the result; clients read the image's id from it"
    older: "left out"
  images.distribution.get: "digest and platforms of an image, asked of its registry"
  services.create.digest-by-client:
    text: "the image stays as the client wrote it: clients pin the digest themselves, through images.distribution; so for updates"
    older: "the manager asks the registry and pins the digest, or answers with a warning"
  misc.info.response.Plugins.Log: "log drivers that can be used"
  misc.info.response.RegistryConfig.AllowNondistributableArtifactsCIDRs: "registries that may be sent foreign layers, by network and by name"
  misc.info.response.RegistryConfig.AllowNondistributableArtifactsHostnames: "as misc.info.response.RegistryConfig.AllowNondistributableArtifactsCIDRs"
  misc.events.response.scope: "local or swarm"
  misc.events.query.filters.scope: "local or swarm"
  misc.events.response.events.service.create: "events of services, nodes and secrets (create, update, remove) and of swarm networks; from managers"
  misc.events.response.events.service.update: "as misc.events.response.events.service.create"
  misc.events.response.events.service.remove: "as misc.events.response.events.service.create"
  misc.events.response.events.node.create: "as misc.events.response.events.service.create"
  misc.events.response.events.node.update: "as misc.events.response.events.service.create"
  misc.events.response.events.node.remove: "as misc.events.response.events.service.create"
  misc.events.response.events.secret.create: "as misc.events.response.events.service.create"
  misc.events.response.events.secret.update: "as misc.events.response.events.service.create"
  misc.events.response.events.secret.remove: "as misc.events.response.events.service.create"
  misc.events.response.events.network.remove: "as misc.events.response.events.service.create"
  networks.create.body.ConfigOnly: "a network that is only settings, for others to take over through ConfigFrom"
  networks.create.body.ConfigFrom: "as networks.create.body.ConfigOnly"
  networks.inspect.response.ConfigOnly: "as networks.create.body.ConfigOnly"
  networks.inspect.response.ConfigFrom: "as networks.create.body.ConfigOnly"
  networks.create.body.Scope: "local or swarm: a swarm network of a driver that is local by itself"
  nodes.inspect.response.Description.TLSInfo: "root certificate that the node trusts, issuer of its certificate"
  swarm.inspect.response.TLSInfo: "root certificate of the swarm, subject and public key of the issuer; in info too"
  swarm.inspect.response.RootRotationInProgress: "whether a change of the root certificate is under way"
  swarm.update.body.CAConfig.SigningCACert: "root certificate, and key, that the swarm shall use from now on; answers never have the key"
  swarm.update.body.CAConfig.SigningCAKey: "as swarm.update.body.CAConfig.SigningCACert"
  swarm.update.body.CAConfig.ForceRotate: "a changed counter makes a new root certificate"
  swarm.update.body.CAConfig.ExternalCAs.CACert: "root certificate of the external CA"
  swarm.init.body.DataPathAddr: "address or interface for the traffic of overlay networks; for joins too"
  swarm.join.body.DataPathAddr: "as swarm.init.body.DataPathAddr"
  services.create.body.TaskTemplate.Placement.Platforms: "only nodes of these platforms; an empty field matches any"
  services.create.body.TaskTemplate.ContainerSpec.Configs: "configs as files in the container, by id and name, with owner and mode"
  services.create.body.TaskTemplate.Runtime: "container (default) or plugin"
  services.create.body.TaskTemplate.Networks.DriverOpts: "options for the network driver, for this attachment"
  services.list.query.filters.runtime: "container unless asked for plugin"
  configs.list.get: "all configs, with their data"
  configs.create.post: "keeps a config; Data is base64"
  configs.inspect.get: "one config by id or name, with its data"
  configs.remove.delete: "removes a config; 400 while a service uses it"
  configs.update.post: "changes labels alone"
  nodes.update.status.400: "demoting the last manager is 400"
"1.31":
  containers.inspect.response.Platform: "operating system of the container"
  images.inspect.response.Metadata.LastTagTime: "time of the latest tag that this engine set; zero time without one"
  images.inspect.response.Metadata: "as images.inspect.response.Metadata.LastTagTime"
  images.build-prune.post: "empties the build cache"
  misc.session.post: "a connection that BuildKit turns into gRPC; experimental daemons only until 1.39"
  images.build.query.session: "session that the build belongs to"
  misc.df.response.BuilderSize:
    text: "bytes of the build cache, over all records (gone from 1.42 on)"
    older: "still sent up to 1.41"
  networks.inspect.query.scope: "only a network of this scope: swarm, global or local"
  volumes.inspect.response.CreatedAt: "when the volume was made; in list and system/df too"
  secrets.create.body.Driver: "name and options of a store outside the swarm that has the value; absent for the swarm's own"
  secrets.remove.status.404: "unknown secret"
  secrets.create.status.409: "name in use"
  secrets.update.status.400: "an update that changes more than labels"
  services.create.body.TaskTemplate.PluginSpec: "a service that installs a plugin on the nodes; experimental daemons only. Its keys are lower case on the wire"
  misc.events.response.events.config.create: "events of configs: create, update, remove"
  misc.events.response.events.config.update: "as misc.events.response.events.config.create"
  misc.events.response.events.config.remove: "as misc.events.response.events.config.create"
  tasks.list.query.filters.runtime: "container or plugin"
"1.32":
  images.create.query.platform:
    text: "os[/arch[/variant]] to pull from a list of manifests; for imports the platform of the new image"
    older: "ignored"
  images.build.query.platform:
    text: "platform of the images that a build takes and makes"
    older: "ignored"
  containers.create.body.HostConfig.IpcMode.private: "private, shareable and none join host and container:ID"
  containers.create.status.406: "gone from the documents; dockerd never sent it (gone from 1.32 on)"
  networks.remove.id-first: "an id wins over a name that looks the same"
  nodes.inspect.response.Description.Resources.GenericResources: "resources of one's own kinds that a node offers, named or counted; in info and tasks too"
  misc.info.response.GenericResources: "as nodes.inspect.response.Description.Resources.GenericResources"
  tasks.inspect.response.GenericResources: "as nodes.inspect.response.Description.Resources.GenericResources"
  services.create.body.TaskTemplate.Resources.Reservations.GenericResources: "such resources that each task reserves"
  services.create.body.TaskTemplate.Resources.Limits.GenericResources: "in the limits, too, without effect (gone from 1.41 on)"
"1.33":
  misc.events.query.filters.config: "by config, node, secret or service: id or name"
  misc.events.query.filters.node: "as misc.events.query.filters.config"
  misc.events.query.filters.secret: "as misc.events.query.filters.config"
  misc.events.query.filters.service: "as misc.events.query.filters.config"
"1.34":
  containers.wait.response.Error:
    text: "why the removal that condition=removed waits for has failed (Message); null otherwise"
    older: "from 1.30 on: the answer ends without a body"
  general.unsupported-version.text: "a version above the newest is refused again, with `client version X is too new. Maximum supported API version is Y`"
"1.35":
  containers.logs.query.until: "only lines before this time"
  exec.create.body.WorkingDir: "working directory of the command"
  misc.version.response.Components: "name, version and details of each part; the first, Engine, repeats the top-level fields as strings"
  misc.version.response.Platform.Name: "name of the product"
  misc.version.response.Platform: "as misc.version.response.Platform.Name"
  services.create.body.TaskTemplate.ContainerSpec.Isolation:
    text: "default, process or hyperv"
    for: "windows"
"1.36":
  misc.events.response.events.container.exec_die: "the command of an exec has ended; attributes have execID and exitCode"
"1.37":
  containers.create.body.ExposedPorts.sctp: "ports of protocol sctp, in PortBindings and for services too"
  services.create.body.EndpointSpec.Ports.Protocol.sctp: "as containers.create.body.ExposedPorts.sctp"
  containers.kill.status.409: "a kill of a container that does not run"
  configs.create.body.Templating:
    text: "golang: the data is a template, filled in for each task"
    older: "400 when given: `config templating is not supported on the specified API version: X`"
  secrets.create.body.Templating:
    text: "golang: the secret's data is a template, filled in for each task"
    older: "400 when given, with the same words for secret"
"1.38":
  containers.create.body.HostConfig.MaskedPaths: "paths hidden in the container, instead of the default ones; null takes those, an empty list none"
  containers.create.body.HostConfig.ReadonlyPaths: "paths that are read-only in the container, instead of the default ones"
  images.build.query.version: "builder: 1 (default) or 2 (BuildKit); any other is 400"
  images.build.query.buildid: "id by which a BuildKit build can be cancelled"
  images.build-cancel.post: "ends the build of that id"
  misc.df.response.BuildCache: "records of the build cache: what, how big, how often and when last used, in use or not"
  services.create.body.TaskTemplate.ContainerSpec.Init: "as HostConfig.Init, for tasks"
  tasks.inspect.response.Spec.NetworkAttachmentSpec: "container id of a task that stands for a plain container on an attachable network"
  plugins.inspect.response.Config.Interface.ProtocolScheme: "protocol between daemon and plugin; empty is the usual one"
"1.39":
  misc.info.response.KernelVersion:
    text: "empty when unknown; so is OperatingSystem"
    older: "`<unknown>`"
  misc.info.response.OperatingSystem:
    text: "as misc.info.response.KernelVersion"
    older: "`<unknown>`"
  misc.info.response.ProductLicense: "one line on the engine's licence, such as `Community Engine`"
  misc.info.response.Warnings: "what the host lacks, and risky settings; clients print them"
  misc.auth.status.401: "wrong name or password"
  misc.ping.headers.Builder-Version: "builder that the daemon recommends; 2 is BuildKit"
  misc.session.stable: "no longer bound to experimental daemons"
  images.build-prune.query.all: "also what is no dangling cache; keep-storage leaves that many bytes"
  images.build-prune.query.keep-storage: "as images.build-prune.query.all"
  images.build-prune.query.filters.until: "records not used for that long; further filters go by what system/df shows of a record"
  images.build-prune.query.filters.id: "as images.build-prune.query.filters.until"
  images.build-prune.query.filters.parent: "as images.build-prune.query.filters.until"
  images.build-prune.query.filters.type: "as images.build-prune.query.filters.until"
  images.build-prune.query.filters.description: "as images.build-prune.query.filters.until"
  images.build-prune.query.filters.inuse: "as images.build-prune.query.filters.until"
  images.build-prune.query.filters.shared: "as images.build-prune.query.filters.until"
  images.build-prune.query.filters.private: "as images.build-prune.query.filters.until"
  images.build-prune.response.CachesDeleted: "ids of the records that went"
  "misc.df.response.BuildCache[].Type": "kind of record, and whether others share it"
  "misc.df.response.BuildCache[].Shared": "as misc.df.response.BuildCache[].Type"
  swarm.init.body.DefaultAddrPool:
    text: "address pools for overlay networks, each cut into networks of SubnetSize; shown by swarm.inspect and info"
    older: "ignored"
  swarm.init.body.SubnetSize:
    text: "as swarm.init.body.DefaultAddrPool"
    older: "ignored"
  swarm.inspect.response.DefaultAddrPool:
    text: "as swarm.init.body.DefaultAddrPool"
    older: "ignored"
  swarm.inspect.response.SubnetSize:
    text: "as swarm.init.body.DefaultAddrPool"
    older: "ignored"
"1.40":
  misc.ping-head.head: "as GET, without a body; clients of today ask this first, on the bare path"
  misc.ping.headers.Cache-Control: "no-cache, no-store, must-revalidate; with Pragma: no-cache"
  misc.ping.headers.Pragma: "as misc.ping.headers.Cache-Control"
  misc.grpc.post: "BuildKit's gRPC over a taken-over connection"
  images.build.query.outputs:
    text: "where a BuildKit build puts its result"
    older: "ignored"
  containers.create.body.HostConfig.IpcMode.default:
    text: "private when none is given"
    older: "shareable"
  containers.create.body.HostConfig.DeviceRequests: "devices by driver and capability, as GPUs of nvidia"
  containers.create.body.HostConfig.KernelMemoryTCP:
    text: "limit for the kernel's TCP buffers"
    older: "ignored"
  containers.create.body.HostConfig.Capabilities: "the whole list of capabilities, instead of CapAdd and CapDrop (gone from 1.41 on)"
  containers.create.body.HostConfig.DiskQuota: "gone; it never did anything (gone from 1.40 on)"
  containers.create.body.HostConfig.Mounts.BindOptions.NonRecursive:
    text: "a bind without the mounts below it"
    older: "ignored"
  containers.create.body.HostConfig.LogConfig.Config.fluentd-async: "options fluentd-async and fluentd-request-ack"
  containers.logs.status.101: "gone from the documents, for services and tasks too: logs are a plain 200; dockerd never upgraded them (gone from 1.40 on)"
  services.logs.status.101: "as containers.logs.status.101"
  tasks.logs.status.101: "as containers.logs.status.101"
  containers.update.body.PidsLimit:
    text: "limit of processes can be changed; 0 and -1 are none, null leaves it"
    older: "ignored"
  misc.info.response.PidsLimit: "whether the kernel can limit processes"
  misc.info.response.KernelMemoryTCP: "whether the kernel can limit TCP buffers"
  misc.info.response.SecurityOptions.rootless: "name=rootless, and CgroupDriver none, when the daemon runs without root"
  networks.list.query.filters.dangling: "true: networks without containers; false: the others"
  nodes.list.query.filters.node.label: "by the labels of the node object; label goes by those of the engine"
  swarm.init.body.DataPathPort:
    text: "UDP port of overlay traffic, 1024 to 49151, default 4789; shown by swarm.inspect and info"
    older: "ignored"
  swarm.inspect.response.DataPathPort:
    text: "as swarm.init.body.DataPathPort"
    older: "ignored"
  misc.info.response.Swarm.Warnings: "warnings about the swarm, repeated in Warnings"
  services.create.body.TaskTemplate.ContainerSpec.Sysctls:
    text: "kernel parameters of the tasks"
    older: "ignored"
  services.create.body.TaskTemplate.ContainerSpec.Privileges.CredentialSpec.Config:
    text: "credential spec from a config"
    older: "ignored"
    for: "windows"
  services.create.body.TaskTemplate.ContainerSpec.Configs.Runtime:
    text: "a config that is used by the runtime, not put into the container"
    older: "ignored"
  services.create.body.TaskTemplate.Placement.MaxReplicas:
    text: "most tasks of the service on one node; 0 is no limit"
    older: "ignored"
"1.41":
  containers.create.query.platform:
    text: "wants a local image of that platform, else 404; without it an image of another platform is used, with a warning"
    older: "ignored"
  containers.create.body.HostConfig.CgroupnsMode:
    text: "private or host; by default private with cgroup version 2, host with version 1"
    older: "host when none is given, on hosts with cgroup version 1"
  containers.stats.query.one-shot:
    text: "with stream=false: one sample at once, no precpu_stats; with stream=true 400"
    older: "ignored"
  images.list.query.filter:
    text: "the singular parameter is no longer read (gone from 1.41 on)"
    older: "a name pattern, as filters.reference"
  images.inspect.response.Variant: "variant of the processor architecture"
  misc.events.response.events.container.prune: "prune events of containers, images, networks, volumes and the builder; reclaimed is the number of bytes"
  misc.events.response.events.image.prune: "as misc.events.response.events.container.prune"
  misc.events.response.events.network.prune: "as misc.events.response.events.container.prune"
  misc.events.response.events.volume.prune: "as misc.events.response.events.container.prune"
  misc.events.response.events.builder.prune: "as misc.events.response.events.container.prune"
  misc.info.response.CgroupVersion: "1 or 2, as a string"
  misc.info.response.DefaultAddressPools: "address pools of local networks that the daemon was given"
  misc.info.response.OSVersion: "version of the operating system"
  misc.info.response.ClusterStore: "ClusterStore, ClusterAdvertise and SystemStatus are left out when empty"
  misc.info.response.ClusterAdvertise: "as misc.info.response.ClusterStore"
  misc.info.response.SystemStatus: "as misc.info.response.ClusterStore"
  services.list.query.status:
    text: "true adds the count of tasks to each service; `docker service ls` asks for it"
    older: "ignored; clients count tasks.list themselves"
  "services.list.response.[].ServiceStatus": "with status=true: tasks that run, are wanted, have completed; never in services.inspect"
  services.create.body.Mode.ReplicatedJob:
    text: "tasks that run to their end: TotalCompletions, at most MaxConcurrent at once; GlobalJob: one on each node"
    older: "ignored, so that the service has no mode"
  services.create.body.Mode.GlobalJob:
    text: "as services.create.body.Mode.ReplicatedJob"
    older: "ignored, so that the service has no mode"
  services.inspect.response.JobStatus: "iteration of a job and when it was last started"
  tasks.inspect.response.JobIteration: "iteration of the job that the task belongs to"
  services.create.body.TaskTemplate.ContainerSpec.CapabilityAdd:
    text: "capabilities added and dropped; the history calls them CapAdd and CapDrop"
    older: "ignored"
  services.create.body.TaskTemplate.ContainerSpec.CapabilityDrop:
    text: "as services.create.body.TaskTemplate.ContainerSpec.CapabilityAdd"
    older: "ignored"
  services.create.body.TaskTemplate.ContainerSpec.Ulimits:
    text: "limits of the processes"
    older: "ignored"
  services.create.body.TaskTemplate.Resources.Limits.Pids:
    text: "most processes in a task; 0 is no limit"
    older: "ignored"
  services.create.body.TaskTemplate.ContainerSpec.Mounts.BindOptions.NonRecursive: "a bind without the mounts below it, for services"
  services.create.body.TaskTemplate.PluginSpec.env: "environment of the plugin"
"1.42":
  general.multiplexed-stream:
    text: "attach (upgraded), exec start (upgraded) and the logs of containers, services and tasks say application/vnd.docker.multiplexed-stream when stdout and stderr come in frames"
    older: "application/vnd.docker.raw-stream always"
  containers.stop.query.signal:
    text: "another signal than the container's own"
    older: "ignored"
  containers.restart.query.signal:
    text: "another signal than the container's own, for the stop"
    older: "ignored"
  containers.wait.status.400:
    text: "an unknown condition"
    older: "400 from 1.30 on"
  containers.attach-ws.query.stdin:
    text: "stdin, stdout and stderr choose the streams; without any of them nothing is attached"
    older: "ignored: all three streams"
  containers.attach-ws.query.stdout:
    text: "as containers.attach-ws.query.stdin"
    older: "ignored: all three streams"
  containers.attach-ws.query.stderr:
    text: "as containers.attach-ws.query.stdin"
    older: "ignored: all three streams"
  containers.create.body.HostConfig.ConsoleSize:
    text: "height and width of the terminal from the start"
    older: "ignored on Linux"
  containers.create.body.HostConfig.KernelMemory:
    text: "no longer read, nor by containers.update; inspect leaves it out when 0 (gone from 1.42 on)"
    older: "still taken"
  misc.info.response.KernelMemory:
    text: "left out (gone from 1.42 on)"
    older: "shown while the kernel can limit it"
  containers.create.body.HostConfig.Mounts.BindOptions.CreateMountpoint:
    text: "makes a missing source directory, as Binds does"
    older: "ignored"
  containers.create.body.HostConfig.Mounts.options-match-type:
    text: "BindOptions, VolumeOptions or TmpfsOptions on a mount of another type is 400"
    older: "options of another type are dropped"
  containers.create.body.HostConfig.Devices.PathOnHost.by-id:
    text: "devices by TYPE://ID, besides class/GUID"
    for: "windows"
  exec.create.body.ConsoleSize:
    text: "height and width of the terminal from the start; exec.start takes it too"
    older: "ignored"
  exec.start.body.ConsoleSize:
    text: "as exec.create.body.ConsoleSize"
    older: "ignored"
  images.list.query.shared-size:
    text: "computes SharedSize; -1 without it"
    older: "-1"
  images.create.platform-of-import: "an import takes os, architecture and variant of platform, by default those of the host"
  misc.df.query.type:
    text: "container, image, volume, build-cache, given once or more: only these are reckoned; others are 400"
    older: "ignored: everything"
  misc.df.concurrent: "a second request waits for the result of the first"
  "misc.df.response.BuildCache[].Parents":
    text: "ids of the parents of a record, in place of Parent; dockerd writes the key with a space in front"
    older: "Parent, a single id"
  misc.ping.headers.Swarm: "inactive, pending, error, locked, active/worker or active/manager"
  volumes.prune.default:
    text: "only anonymous volumes go (those with label com.docker.volume.anonymous)"
    older: "named ones, too"
  volumes.prune.query.filters.all: "true: named ones, too"
  volumes.create.body.ClusterVolumeSpec:
    text: "a volume of the swarm, through a CSI plugin; managers only"
    older: "ignored: a local volume is made"
  volumes.update.put: "changes Availability of a cluster volume; 503 outside a swarm"
  volumes.inspect.response.ClusterVolume:
    text: "state of a cluster volume; managers show them in the list and find them by id"
    older: "cluster volumes are not shown"
  services.create.body.TaskTemplate.ContainerSpec.Mounts.ClusterOptions: "mounts of type cluster; source may be group:NAME"
  nodes.inspect.response.Description.CSIInfo: "CSI plugins of the node"
  tasks.inspect.response.Volumes: "cluster volumes given to the task"
"1.43":
  containers.create.body.HostConfig.Annotations:
    text: "notes that the runtime gets with the container"
    older: "ignored"
  "images.list.response.[].RepoTags":
    text: "[] for an image without a name, RepoDigests too"
    older: "`<none>:<none>` and `<none>@<none>`"
  "images.list.response.[].RepoDigests":
    text: "as images.list.response.[].RepoTags"
    older: "`<none>:<none>` and `<none>@<none>`"
  misc.info.response.SecurityOptions.no-new-privileges: "name=no-new-privileges when it is the daemon's default"
  "misc.info.response.Runtimes.<name>.runtimeType": "shim of a runtime, and its options, where configured so"
  "misc.info.response.Runtimes.<name>.options": "as misc.info.response.Runtimes.<name>.runtimeType"
"1.44":
  containers.create.body.NetworkingConfig.EndpointsConfig.several:
    text: "a container may begin on several networks"
    older: "400: `Container cannot be created with multiple network endpoints: A, B`"
  "containers.create.body.NetworkingConfig.EndpointsConfig.<network>.MacAddress":
    text: "address of the endpoint on this network; for connect too"
    older: "ignored: the container-wide one goes to the only network"
  containers.create.body.MacAddress:
    text: "out of use: goes to the network of NetworkMode, with a warning; 400 when it contradicts that endpoint's own"
    older: "taken without a warning"
  containers.create.body.Healthcheck.StartInterval:
    text: "time between checks during StartPeriod; for services too"
    older: "ignored"
  containers.create.body.HostConfig.Mounts.read-only-recursive:
    text: "a read-only bind makes the mounts below it read-only, where kernel (5.12) and runtime can"
    older: "only the topmost mount is read-only"
  containers.create.body.HostConfig.Mounts.BindOptions.ReadOnlyNonRecursive:
    text: "only the topmost mount is read-only"
    older: "always so"
  containers.create.body.HostConfig.Mounts.BindOptions.ReadOnlyForceRecursive:
    text: "fails where the mounts below can't be made read-only"
    older: "400: `BindOptions.ReadOnlyForceRecursive needs API v1.44 or newer`"
  containers.create.endpoint-errors: "create and connect check an endpoint's settings and answer with all that is wrong at once"
  "containers.inspect.response.NetworkSettings.Networks.<network>.DNSNames": "all names by which others on this network find the container"
  "containers.inspect.response.NetworkSettings.Networks.<network>.Aliases": "still has the short container id and the host name besides what was asked for; 1.45 drops them"
  images.list.query.filters.until: "only images made before: timestamp, or duration before now"
  "images.list.response.[].VirtualSize":
    text: "left out; also of images.inspect and system/df (gone from 1.44 on)"
    older: "same number as Size"
  images.inspect.response.VirtualSize:
    text: "as images.list.response.[].VirtualSize"
    older: "same number as Size"
  "misc.df.response.Images[].VirtualSize":
    text: "as images.list.response.[].VirtualSize"
    older: "same number as Size"
  images.inspect.response.Created:
    text: "left out when the image does not say"
    older: "`0001-01-01T00:00:00Z`"
  "images.search.response.[].is_automated": "false always; the filter is-automated=true finds nothing"
  images.search.query.filters.is-automated: "as images.search.response.[].is_automated"
  misc.info.response.CDISpecDirs: "directories with descriptions of CDI devices; [] unless experimental"
  "misc.info.response.Runtimes.<name>.status":
    text: "what a runtime says of itself, by key"
    older: "left out"
  networks.create.status.409: "a name in use is always refused; CheckDuplicate no longer matters"
  networks.create.status.400: "IPAM settings that can't be are refused"
  networks.connect.status.400: "settings that can't be are refused"
  services.create.body.TaskTemplate.ContainerSpec.Privileges.Seccomp:
    text: "default, unconfined, or custom with Profile (base64)"
    older: "ignored"
  services.create.body.TaskTemplate.ContainerSpec.Privileges.AppArmor:
    text: "default or disabled"
    older: "ignored"
  services.create.body.TaskTemplate.ContainerSpec.Privileges.NoNewPrivileges:
    text: "processes gain no privileges through setuid programs"
    older: "ignored"
  services.create.body.Networks: "out of use, still taken: TaskTemplate.Networks is the place"

"1.45":
  containers.create.body.HostConfig.Mounts.VolumeOptions.Subpath:
    text: "mounts a directory (or file) of a named volume, not its root. 400 for a path that is absolute or leads out, and for a volume without a name; one that is not there fails the start (404); links in it can't lead out of the volume, whatever happens meanwhile"
    older: "400: `VolumeOptions.Subpath needs API v1.45 or newer`; in services it counts whatever the version"
  "containers.inspect.response.NetworkSettings.Networks.<network>.Aliases":
    text: "only what the client asked for; the short id and the host name are in DNSNames"
    older: "also the short id and the host name, on networks of one's own"
  images.inspect.response.ContainerConfig:
    text: "left out, and so is Container; Config is the place"
    older: "both shown"
  images.inspect.response.Container: "as images.inspect.response.ContainerConfig"
  images.search.query.filters.is-automated: "gone from the documents: true finds nothing, false changes nothing"

"1.46":
  containers.create.body.HostConfig.Mounts.TmpfsOptions.Options: "options of a tmpfs, a list of lists: [\"exec\"], or [key, value]; dockerd takes exec and noexec alone"
  services.create.body.TaskTemplate.ContainerSpec.Mounts.TmpfsOptions.Options:
    text: "the same for services"
    older: "ignored"
  "containers.create.body.NetworkingConfig.EndpointsConfig.<network>.DriverOpts.sysctls": "com.docker.network.endpoint.sysctls: kernel parameters of this interface, separated by commas, with IFNAME for its name (net.ipv4.conf.IFNAME.log_martians=1); for connect too"
  "containers.list.response.[].HostConfig.Annotations":
    text: "the container's annotations"
    older: "left out"
  images.push.query.platform:
    text: "pushes the manifest of one platform alone; the value is JSON: {\"os\": ..., \"architecture\": ..., \"variant\": ...}; without os or architecture it is a 400"
    older: "ignored, for old clients send it without meaning it"
  images.push.response.aux:
    text: "aux objects may say manifestPushedInsteadOfIndex (with originalIndex and selectedManifest) or contentMissing (with desc): the CLI makes notes of them"
    for: "containerd"
  misc.events.response.events.image.create:
    text: "an image was made by a build or a commit, with a tag or without; its id is the actor"
    older: "not sent"
  misc.info.response.Containerd:
    text: "socket of containerd, and the namespaces of containers and plugins there; left out where there is none"
    older: "left out"
  networks.create.body.CheckDuplicate: "gone from the documents; it has not mattered since 1.44"
  services.create.body.TaskTemplate.ContainerSpec.OomScoreAdj:
    text: "-1000 to 1000: how soon the kernel kills the tasks when memory runs out"
    older: "ignored"

"1.47":
  images.list.query.manifests:
    text: "true adds Manifests to each image; `docker images` of CLI 29 always asks for it, 28's with --tree"
    older: "ignored"
  "images.list.response.[].Manifests":
    text: "with manifests=true: each manifest of the image's index, images and attestations, those that are not here with Available false. Size.Content are compressed bytes, ImageData.Size.Unpacked those on disk, Size.Total both"
    for: "containerd"
  misc.info.response.Warnings.bridge-nf: "no more warnings that bridge-nf-call-iptables is disabled: br_netfilter is loaded when it is needed"

"1.48":
  containers.create.body.HostConfig.Mounts.Type.image:
    text: "mounts an image's files, read-only; Source is its name. The image is in use by the container; 404 when it is not here: clients pull it first"
    older: "400: `Mount type \"Image\" needs API v1.48 or newer`"
  containers.create.body.HostConfig.Mounts.ImageOptions: "Subpath: a directory of the image, as VolumeOptions.Subpath; 400 on a mount of another type"
  "containers.create.body.NetworkingConfig.EndpointsConfig.<network>.GwPriority":
    text: "the network with the highest number has the default route, of equals the first by name; negative ones too; for connect and in answers too"
    older: "counts as 0 in create; connect has no version check, and answers show it to all"
  containers.create.body.HostConfig.Sysctls.interface:
    text: "a sysctl that names an interface (net.ipv4.conf.eth0.*) is refused: it belongs into the endpoint's DriverOpts"
    older: "moved to the main network's DriverOpts, with a warning (`Migrated sysctl ...`); refused for other interfaces than eth0"
  containers.create.response.Warnings.VolumeDriver:
    text: "a warning when VolumeDriver is set and a mount of type volume names no driver of its own: it has no effect there"
    older: "no warning: the CLI gave it"
  containers.inspect.response.ImageManifestDescriptor:
    text: "the manifest that the container was made from, with its platform; in the list of containers too, not in system/df"
    older: "left out"
    for: "containerd"
  "containers.list.response.[].ImageManifestDescriptor":
    text: "as containers.inspect.response.ImageManifestDescriptor"
    for: "containerd"
  images.inspect.response.Descriptor:
    text: "what the image's name stands for in the store: an index or a manifest; in the list of images too"
    older: "left out"
    for: "containerd"
  "images.list.response.[].Descriptor":
    text: "as images.inspect.response.Descriptor"
    for: "containerd"
  images.inspect.query.manifests:
    text: "true adds Manifests, as in the list of images"
    older: "ignored"
    for: "containerd"
  images.inspect.response.Manifests:
    text: "as images.inspect.query.manifests"
    for: "containerd"
  images.history.query.platform:
    text: "history of the image of that platform; JSON as in images.push; 404 when it is not here"
    older: "ignored"
  images.get-one.query.platform:
    text: "saves the image of that platform alone, and load takes only that one from an archive; without it all that is there goes with it"
    older: "ignored"
  images.get-many.query.platform: "as images.get-one.query.platform"
  images.load.query.platform: "as images.get-one.query.platform"
  images.build-prune.query.reserved-space:
    text: "bytes that the cache may keep in any case: the new name of keep-storage, which is read when this one is missing or 0"
    older: "only keep-storage is read"
  images.build-prune.query.max-used-space:
    text: "bytes that the cache may take at most; min-free-space: bytes of the disk that shall be free after it"
    older: "ignored"
  images.build-prune.query.min-free-space: "as images.build-prune.query.max-used-space"
  networks.create.body.EnableIPv4:
    text: "false: a network without IPv4 addresses, which then needs EnableIPv6; null is true"
    older: "ignored: the network has IPv4"
  networks.inspect.response.EnableIPv4: "whether the network has IPv4; in the list too"
  misc.debug.path: "/debug/vars and /debug/pprof/ are there under paths with a version, too"

"1.49":
  images.inspect.query.platform:
    text: "the image of that platform; JSON as in images.push; 400 together with manifests=true, 404 when it is not here"
    older: "ignored"
  misc.info.response.FirewallBackend:
    text: "iptables or nftables, with +firewalld where that runs, and pairs of words about it (ReloadedAt; since 29.5 the userland proxy)"
    older: "left out"
  misc.info.response.ContainerdCommit.Expected:
    text: "left out, for runc and init too"
    older: "the same as ID"
  misc.info.response.RuncCommit.Expected: "as misc.info.response.ContainerdCommit.Expected"
  misc.info.response.InitCommit.Expected: "as misc.info.response.ContainerdCommit.Expected"
  misc.info.response.RegistryConfig.AllowNondistributableArtifactsCIDRs:
    text: "left out; all layers are pushed"
    older: "null"
  misc.info.response.RegistryConfig.AllowNondistributableArtifactsHostnames: "as misc.info.response.RegistryConfig.AllowNondistributableArtifactsCIDRs"

"1.50":
  images.remove.query.platforms:
    text: "removes only what belongs to these platforms, and keeps the rest of the image; given once for each, JSON as in images.push; 400 without force"
    older: "ignored: the whole image goes"
  images.inspect.response.Config.Hostname:
    text: "what belongs to containers alone is left out of an image's Config"
    older: "shown, always empty; NetworkDisabled, MacAddress and StopTimeout only when set, that is never"
  images.inspect.response.Config.Domainname: "as images.inspect.response.Config.Hostname"
  images.inspect.response.Config.AttachStdin: "as images.inspect.response.Config.Hostname"
  images.inspect.response.Config.AttachStdout: "as images.inspect.response.Config.Hostname"
  images.inspect.response.Config.AttachStderr: "as images.inspect.response.Config.Hostname"
  images.inspect.response.Config.Tty: "as images.inspect.response.Config.Hostname"
  images.inspect.response.Config.OpenStdin: "as images.inspect.response.Config.Hostname"
  images.inspect.response.Config.StdinOnce: "as images.inspect.response.Config.Hostname"
  images.inspect.response.Config.Image: "as images.inspect.response.Config.Hostname"
  images.inspect.response.Config.NetworkDisabled: "as images.inspect.response.Config.Hostname"
  images.inspect.response.Config.MacAddress: "as images.inspect.response.Config.Hostname"
  images.inspect.response.Config.StopTimeout: "as images.inspect.response.Config.Hostname"
  misc.info.response.DiscoveredDevices:
    text: "devices that a driver has found and containers may ask for: CDI devices by their full name"
    older: "left out"
  misc.info.response.BridgeNfIptables:
    text: "left out, BridgeNfIp6tables too"
    older: "false, both"
  misc.info.response.BridgeNfIp6tables: "as misc.info.response.BridgeNfIptables"

"1.51":
  "images.list.response.[].Containers":
    text: "how many containers use the image; CLI 29 marks images in use by it"
    older: "-1 always; in system/df the number"

"1.52":
  "containers.list.response.[].Health":
    text: "the health check's status and failing streak"
    older: "left out"
  containers.create.response.Warnings.PortBindings: "a port with an empty list of bindings causes a warning"
  containers.inspect.response.Storage: "the name of the storage below the container's root"
  containers.stats.response.os_type: "linux or windows"
  images.get-one.query.platform.several: "save and load take several platforms"
  misc.df.response.ImageUsage: "totals for images, containers, volumes and the build cache"
  misc.df.query.verbose: "the totals list their objects"
  misc.events.headers.Content-Type: "Accept chooses among JSON lines and JSON text sequences"
  networks.inspect.response.Status: "used and available addresses of each subnet"
  services.create.body.TaskTemplate.Resources.SwapBytes: "swap and swappiness of tasks"

"1.53":
  general.http2: "the socket takes the builder's gRPC calls without an upgrade"
  images.inspect.response.Identity: "the repositories that an image came from"

"1.54":
  containers.logs.query.format: "json, or an Accept header that names a JSON stream, gives an object for each line"
  images.list.query.identity: "adds Identity to each manifest; needs manifests"

"1.55":
  images.attestations.get: "the in-toto statements about an image"
  containers.update.body.BlkioWeightDevice: "limits of single devices can be changed and removed"
