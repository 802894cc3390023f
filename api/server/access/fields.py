"""What readers see of each field of a response. A field that is not named here is dropped. Pure."""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from api.server.access.masks import (
    failure_reason,
    hide_all,
    hide_entries,
    mask_action,
    mask_arguments,
    mask_attributes,
    mask_command,
    mask_error,
    mask_labels,
    mask_options,
    mask_origin,
    mask_proxy,
    mask_text,
    mask_variables,
    own_text,
    problem_reason,
    show_all,
    timeline_reason,
    whole_seconds,
)
from api.types.container import ContainerConfig
from api.types.secret import DependencySpec
from api.types.swarm import EndpointSpec, NodeSpec, PortConfig, ServiceSpec, SwarmSpec, TaskSpec


class OfObject(NamedTuple):
    """A mask that gets the whole object, because other keys say what the value may hold."""

    mask: Callable[[dict[str, Any]], Any]


class Fields:
    """Of one struct, by JSON key."""

    def __init__(self, shown: str, /, **special: Any) -> None:
        """
        Args:
            shown: the keys that readers see, separated by spaces. A struct among them has its own entry.
            special: a function of `masks.py`, an `OfObject`, or the type that an untyped value has. Keys that a
                converter adds to the struct's own belong here too.
        """
        self.shown = frozenset(shown.split())
        self.special = special


FIELDS: Final[dict[str, Fields]] = {
    "container.ContainerConfig": Fields(
        "Hostname Domainname User AttachStdin AttachStdout AttachStderr ExposedPorts Tty OpenStdin StdinOnce "
        "Healthcheck Image Volumes WorkingDir NetworkDisabled MacAddress StopSignal StopTimeout Shell",
        Env=mask_variables,
        Cmd=mask_arguments,
        Entrypoint=mask_command,
        OnBuild=hide_all,
        ArgsEscaped=show_all,
        PublishService=show_all,
        Labels=mask_labels,
    ),
    "container.ContainerInspect": Fields(
        "Id Created State Image ResolvConfPath HostnamePath HostsPath LogPath Name RestartCount Driver Platform "
        "MountLabel ProcessLabel AppArmorProfile ExecIDs HostConfig GraphDriver Storage SizeRw SizeRootFs Mounts "
        "Config NetworkSettings DefaultRuntime",
        Path=mask_command,
        Args=mask_arguments,
    ),
    "container.ContainerState": Fields(
        "Status Running Paused Restarting OOMKilled Dead Pid ExitCode StartedAt FinishedAt Health", Error=mask_error
    ),
    "container.ContainerSummary": Fields(
        "Id Names Image ImageID Created Ports SizeRw SizeRootFs State Status HostConfig NetworkSettings Mounts Health",
        Command=mask_command,
        Labels=mask_labels,
    ),
    "container.DeviceMapping": Fields("PathOnHost PathInContainer CgroupPermissions"),
    "container.DeviceRequest": Fields("Driver Count DeviceIDs Capabilities Options"),
    "container.Empty": Fields(""),
    "container.GraphDriver": Fields("Name Data"),
    "container.Health": Fields("Status FailingStreak Log"),
    "container.HealthConfig": Fields("Interval Timeout Retries StartPeriod StartInterval", Test=mask_command),
    "container.HealthResult": Fields("Start End ExitCode", Output=mask_text),
    "container.HealthSummary": Fields("Status FailingStreak"),
    "container.HostConfig": Fields(
        "CpuShares Memory CgroupParent BlkioWeight BlkioWeightDevice BlkioDeviceReadBps BlkioDeviceWriteBps "
        "BlkioDeviceReadIOps BlkioDeviceWriteIOps CpuPeriod CpuQuota CpusetCpus CpusetMems Devices KernelMemory "
        "MemoryReservation MemorySwap MemorySwappiness OomKillDisable PidsLimit Ulimits CpuPercent IOMaximumIOps "
        "IOMaximumBandwidth NanoCpus CpuRealtimePeriod CpuRealtimeRuntime CpuCount KernelMemoryTCP DeviceRequests "
        "Binds ContainerIDFile LogConfig NetworkMode PortBindings RestartPolicy AutoRemove VolumeDriver VolumesFrom "
        "CapAdd CapDrop Dns DnsOptions DnsSearch ExtraHosts GroupAdd IpcMode Cgroup Links OomScoreAdj PidMode "
        "Privileged PublishAllPorts ReadonlyRootfs SecurityOpt StorageOpt Tmpfs UTSMode UsernsMode ShmSize Sysctls "
        "Runtime Isolation ConsoleSize Init Mounts DeviceCgroupRules MaskedPaths ReadonlyPaths CgroupnsMode "
        "Annotations"
    ),
    "container.LogConfig": Fields("Type", Config=mask_options),
    "container.MountPoint": Fields("Name Source Destination Driver Mode RW Propagation Type"),
    "container.NetworkSettings": Fields(
        "Bridge SandboxID HairpinMode LinkLocalIPv6Address LinkLocalIPv6PrefixLen Ports SandboxKey EndpointID Gateway "
        "GlobalIPv6Address GlobalIPv6PrefixLen IPAddress IPPrefixLen IPv6Gateway MacAddress Networks",
        SecondaryIPAddresses=show_all,
        SecondaryIPv6Addresses=show_all,
    ),
    "container.Port": Fields("IP PrivatePort PublicPort Type"),
    "container.RestartPolicy": Fields("Name MaximumRetryCount"),
    "container.RootFSStorage": Fields("Snapshot"),
    "container.Snapshot": Fields("Name"),
    "container.Storage": Fields("RootFS"),
    "container.SummaryHostConfig": Fields("NetworkMode Annotations"),
    "container.SummaryNetworks": Fields("Networks"),
    "container.ThrottleDevice": Fields("Path Rate"),
    "container.Ulimit": Fields("Name Soft Hard"),
    "container.WeightDevice": Fields("Path Weight"),
    "endpoint.EndpointIPAMConfig": Fields("IPv4Address IPv6Address LinkLocalIPs"),
    "endpoint.EndpointSettings": Fields(
        "IPAMConfig Links Aliases NetworkID EndpointID Gateway IPAddress IPPrefixLen IPv6Gateway GlobalIPv6Address "
        "GlobalIPv6PrefixLen MacAddress DriverOpts GwPriority DNSNames WishedAliases"
    ),
    "endpoint.PortBinding": Fields("HostIp HostPort"),
    "event.EventActor": Fields("ID", Attributes=mask_attributes),
    "event.EventMessage": Fields("id from Type Actor scope time timeNano", status=mask_action, Action=mask_action),
    "genericresource.DiscreteResource": Fields("Kind Value"),
    "genericresource.GenericResource": Fields("NamedResourceSpec DiscreteResourceSpec"),
    "genericresource.NamedResource": Fields("Kind Value"),
    "peers.MissingNode": Fields("Node", Reason=mask_error),
    "history.Rates": Fields("Start StepSeconds CPUs MemoryBytes RequestsPerSecond ErrorsPerSecond Missing"),
    "history.ServiceHistory": Fields("ID Name Removed LastEntry Failures Exits FirstFailure LastFailure"),
    "history.NodeStats": Fields("ID Name CPUs MemoryBytes TotalCPUs TotalMemoryBytes"),
    "history.ServiceStats": Fields("ID Name Stopped RunningTasks CPUs MemoryBytes"),
    "history.Stats": Fields("Services Nodes Missing"),
    "history.Timeline": Fields("Entries More Services Missing"),
    "history.TimelineEntryView": Fields(
        "Time Kind Type ID Name Action Severity TaskID NodeID ExitCode Ongoing Ended",
        Text=own_text,
        Reason=OfObject(timeline_reason),
    ),
    "httpproxy.CertificateReport": Fields("Host State NotAfter RenewsAt RetryAt TLS", Error=mask_error),
    "wireguard.WireGuardStatus": Fields("State Phase Subnet Port ChecksRoutes Relay Nodes"),
    "wireguard.WireGuardNode": Fields("NodeID Node Address Endpoint BehindNat State", Error=mask_error),
    "httpproxy.HttpReport": Fields(
        "HttpPort HttpsPort Constraints TrustedProxies AcmeTermsAccepted AcmeEmail Routes Proxies AccessLog "
        "ProxyProtocol",
        AcmeDirectory=own_text,
    ),
    "httpproxy.NamedRouteReport": Fields("Name Urls Port Options"),
    "httpproxy.ProxyReport": Fields("Node State", Error=mask_error),
    "httpproxy.RouteReport": Fields(
        "Service Urls Port TLS Certificates Requests Errors Unavailable Options NamedRoutes Refuses TaskErrors "
        "HoldsRequests"
    ),
    "image.GraphDriver": Fields("Name Data"),
    "image.ImageInspect": Fields(
        "Id RepoTags RepoDigests Parent Container DockerVersion Author Architecture Variant Os OsVersion Size "
        "VirtualSize GraphDriver RootFS Metadata",
        Config=ContainerConfig,
        ContainerConfig=ContainerConfig,
        Manifests=show_all,
        Identity=show_all,
        Comment=own_text,
        Created=whole_seconds,
    ),
    "image.ImageMetadata": Fields("LastTagTime"),
    "image.ImageSummary": Fields(
        "Id ParentId RepoTags RepoDigests Created Size VirtualSize Labels SharedSize Containers", Manifests=show_all
    ),
    "image.RootFS": Fields("Type Layers"),
    "mount.ImageOptions": Fields("Subpath"),
    "mount.Mount": Fields(
        "Type Source Target ReadOnly Consistency BindOptions VolumeOptions TmpfsOptions ImageOptions"
    ),
    "network.ConfigReference": Fields("Network"),
    "network.IPAM": Fields("Driver Options Config"),
    "network.IPAMConfig": Fields("Subnet IPRange Gateway AuxiliaryAddresses AuxAddress"),
    "network.IPAMStatus": Fields("Subnets"),
    "network.Network": Fields(
        "Name Id Created Scope Driver EnableIPv4 EnableIPv6 IPAM Internal Attachable Ingress ConfigFrom ConfigOnly "
        "Containers Options Labels Peers Services Status"
    ),
    "network.NetworkContainer": Fields("Name EndpointID MacAddress IPv4Address IPv6Address"),
    "network.NetworkPeer": Fields("Name IP"),
    "network.NetworkService": Fields("VIP Ports LocalLBIndex Tasks"),
    "network.NetworkStatus": Fields("IPAM"),
    "network.NetworkTask": Fields("Name EndpointID EndpointIP Info"),
    "network.SubnetStatus": Fields("IPsInUse DynamicIPsAvailable"),
    "overview.NodeSummary": Fields("ID Name State Availability Role Addr NanoCPUs MemoryBytes", Message=own_text),
    "overview.OverviewMessage": Fields("Begins Whole Leader Silent Nodes Services Tasks Ended Gone Uses Troubles"),
    "overview.PortSummary": Fields("published target protocol mode"),
    "overview.ServiceSummary": Fields(
        "ID Name Image Stack Mode Replicas UpdateState UpdateDone UpdateOf NanoCPUs MemoryBytes Ports Urls CanaryTasks "
        "Scheduled RunState RunCompleted Priorities Stopped",
        UpdateMessage=own_text,
    ),
    "overview.TaskSummary": Fields("id service_id node_id slot state desired since", reason=mask_error),
    "overview.UsageSummary": Fields("node_id cpu memory_bytes disk_bytes disk_size"),
    "overview.Problem": Fields(
        "About Kind ID Name Key Severity Since Level Revision Consequences Cause",
        What=own_text,
        Why=OfObject(problem_reason),
        Cure=own_text,
    ),
    "overview.ProblemEntry": Fields(
        "About Kind ID Name Key Severity Since Level Revision",
        What=own_text,
        Why=OfObject(problem_reason),
        Cure=own_text,
    ),
    "secret.DependencySpec": Fields("Name Labels Templating", Data=hide_all),
    "site.MissingData": Fields("Name Services Paths State Hint"),
    "site.StopBackup": Fields("Slot Stopped Pending Snapshot", Error=mask_error),
    "site.SiteReport": Fields(
        "Rehearsal ReplacedBy Snapshot Time Checked Pending MissingBuilds Services Unprotected Scheduled Held "
        "Unchecked MissingData PendingData EarlierData StopBackups RemovedServices Directories IsDeclined "
        "FailedData Exposed",
        BuildError=mask_error,
        DataError=mask_error,
        Waiting=mask_error,
        Repository=mask_text,
        Error=mask_error,
        CheckError=mask_error,
    ),
    "servicestatus.CanaryReport": Fields("Waiting Count RunningTasks Image PromotedImage"),
    "servicestatus.HomeReport": Fields("Slot NodeID Node NodeState ScaledAway"),
    "servicestatus.RolloutReport": Fields(
        "State StartedAt UpdatedTasks ExtraWatchS Wait IsAutomaticRollback", Message=own_text, LastFailure=mask_error
    ),
    "servicestatus.RunReport": Fields("ScheduledAt StartedAt FinishedAt CompletedTasks FailedTasks"),
    "servicestatus.ScalingReport": Fields("Min Max Targets Paused LastChange LastReason"),
    "servicestatus.ScheduleReport": Fields("Times Zone Overlap NextRun LastRun Queued LastSkipped Note"),
    "servicestatus.ServiceReport": Fields(
        "ID Name Mode RunningTasks DesiredTasks Rollout Canary Schedule Scaling Volumes Waiting Leaving "
        "CompletedTasks Problems Http HasServed AwaitedNodes Listens Waits CrashedTasks StoppedAt OldTasks "
        "Stack Commits"
    ),
    "servicestatus.VolumesReport": Fields("Policy Homes MinServing ServingNodes"),
    "servicestatus.WaitReport": Fields(
        "TaskID Slot Node Since Deadline", Reason=mask_error, Hint=own_text, Cause=mask_error
    ),
    "waits.WaitCause": Fields("Code Awaited"),
    # Readers get the logs of all tasks. A reason may quote the output of a health check, which they do not get.
    "stacks.Failure": Fields("NotDeployed", Reason=OfObject(failure_reason), PublicReason=own_text, Log=own_text),
    "stacks.LockView": Fields("Holder Since ExpiresAt"),
    "stacks.Origin": Fields(
        "CommittedFiles Subject Files EnvFiles HasStoredValues ImagesFrom ChangedValues CommitTime WritableCopies",
        EmptyVariables=hide_all,
        JobFiles=hide_entries,
        RootCommits=hide_entries,
        Checkout=mask_text,
        PrivateFields=hide_entries,
        ValueSpans=hide_entries,
    ),
    "stacks.RevisionView": Fields(
        "Number Time User Commit RollbackTo Result Changed Unpromoted Services Planned Failure Origin OtherCommits "
        "CheckFailed FailedCanaries "
        "JudgedByLeader AwaitsLeader Statuses HttpPorts TakenHosts",
        Addresses=mask_options,
        Worked=mask_options,
    ),
    "stacks.StackHistory": Fields(
        "Lock Revisions Present Promoted BeforeInterruption HasValues OthersWithValues Isolated Commits",
        Warnings=hide_entries,
        Variables=hide_all,
        Builds=hide_entries,
    ),
    "swarm.AppArmorOptions": Fields("Mode"),
    "swarm.BindOptions": Fields(
        "Propagation NonRecursive CreateMountpoint ReadOnlyNonRecursive ReadOnlyForceRecursive"
    ),
    "swarm.CAConfig": Fields(
        "NodeCertExpiry ExternalCAs SigningCACert ForceRotate", SigningCAKey=mask_text, ExternalCA=hide_all
    ),
    "swarm.ConfigReference": Fields("File Runtime ConfigID ConfigName"),
    "swarm.ContainerSpec": Fields(
        "Image Hostname Dir User Groups TTY OpenStdin ReadOnly Mounts StopSignal StopGracePeriod Healthcheck Hosts "
        "DNSConfig Privileges Init Sysctls CapabilityAdd CapabilityDrop Ulimits OomScoreAdj Secrets Configs "
        "WaitForAttach SecretEnv",
        Command=mask_command,
        Args=mask_arguments,
        Env=mask_variables,
        Isolation=show_all,
        Labels=mask_labels,
    ),
    "swarm.DNSConfig": Fields("Nameservers Search Options"),
    "swarm.DispatcherConfig": Fields("HeartbeatPeriod"),
    "swarm.Driver": Fields("Name", Options=mask_options),
    "swarm.EncryptionConfig": Fields("AutoLockManagers"),
    "swarm.EndpointSpec": Fields("Mode Ports"),
    "swarm.ExternalCA": Fields("Protocol CACert", Options=mask_options, URL=mask_origin),
    "swarm.FileTarget": Fields("Name UID GID Mode"),
    "swarm.GlobalJob": Fields(""),
    "swarm.GlobalService": Fields(""),
    "swarm.HealthCheck": Fields("Interval Timeout Retries StartPeriod StartInterval", Test=mask_command),
    "swarm.Mount": Fields("Type Source Target ReadOnly Consistency BindOptions VolumeOptions TmpfsOptions"),
    "swarm.NetworkAttachmentConfig": Fields("Target Aliases DriverOpts"),
    "swarm.NodeSpec": Fields("Name Labels Role Availability"),
    "swarm.OrchestrationConfig": Fields("TaskHistoryRetentionLimit"),
    "swarm.PinnedImage": Fields("ID Platforms Name NodeID NamedAt Exact"),
    "swarm.Placement": Fields("Constraints Preferences MaxReplicas Platforms"),
    "swarm.PlacementPreference": Fields("Spread"),
    "swarm.Platform": Fields("Architecture OS"),
    "swarm.PortConfig": Fields("Name Protocol TargetPort PublishedPort PublishMode"),
    "swarm.Privileges": Fields("Seccomp AppArmor NoNewPrivileges", CredentialSpec=hide_all, SELinuxContext=hide_all),
    "swarm.RaftConfig": Fields(
        "SnapshotInterval KeepOldSnapshots LogEntriesForSlowFollowers HeartbeatTick ElectionTick"
    ),
    "swarm.ReplicatedJob": Fields("MaxConcurrent TotalCompletions"),
    "swarm.ReplicatedService": Fields("Replicas"),
    "swarm.ResourceRequirements": Fields("Limits Reservations SwapBytes MemorySwappiness"),
    "swarm.Resources": Fields("NanoCPUs MemoryBytes Pids GenericResources CPU Memory"),
    "swarm.RestartPolicy": Fields("Condition Delay MaxAttempts Window"),
    "swarm.SeccompOptions": Fields("Mode Profile"),
    "swarm.SecretReference": Fields("File SecretID SecretName"),
    "swarm.ServiceMode": Fields("Replicated Global ReplicatedJob GlobalJob"),
    "swarm.ServiceSpec": Fields(
        "Name TaskTemplate Mode UpdateConfig RollbackConfig Networks EndpointSpec", Labels=mask_labels
    ),
    "swarm.SpreadOver": Fields("SpreadDescriptor"),
    "swarm.SwarmSpec": Fields("Name Labels Orchestration Raft Dispatcher CAConfig TaskDefaults EncryptionConfig"),
    "swarm.TaskDefaults": Fields("LogDriver"),
    "swarm.TaskSpec": Fields(
        "ContainerSpec Resources RestartPolicy Placement Networks LogDriver ForceUpdate PinnedImage", Runtime=show_all
    ),
    "swarm.TmpfsOptions": Fields("SizeBytes Mode Options"),
    "swarm.Ulimit": Fields("Name Soft Hard"),
    "swarm.UpdateConfig": Fields("Parallelism Delay FailureAction Monitor MaxFailureRatio Order"),
    "swarm.VolumeOptions": Fields("NoCopy DriverConfig Subpath", Labels=mask_labels),
    "swarm_views.AttachmentView": Fields("Network Addresses"),
    "swarm_views.ClusterView": Fields(
        "ID Version CreatedAt UpdatedAt TLSInfo RootRotationInProgress DefaultAddrPool SubnetSize DataPathPort",
        Spec=SwarmSpec,
    ),
    "swarm_views.ContainerStatusView": Fields("ContainerID PID ExitCode"),
    "swarm_views.DescriptionView": Fields("Hostname Platform Resources Engine TLSInfo"),
    "swarm_views.EndpointView": Fields("VirtualIPs", Spec=EndpointSpec, Ports=list[PortConfig]),
    "swarm_views.EngineView": Fields("EngineVersion Labels Plugins"),
    "swarm_views.Iteration": Fields("Index"),
    "swarm_views.JobStatusView": Fields("JobIteration LastExecution"),
    "swarm_views.JoinTokensView": Fields("", Worker=mask_text, Manager=mask_text),
    "swarm_views.ManagerStatusView": Fields("Leader Reachability Addr"),
    "swarm_views.NetworkView": Fields(
        "ID Version CreatedAt UpdatedAt", Spec=show_all, DriverState=show_all, IPAMOptions=show_all
    ),
    "swarm_views.NodeStatusView": Fields("State Addr", Message=own_text),
    "swarm_views.NodeView": Fields("ID Version CreatedAt UpdatedAt Description Status ManagerStatus", Spec=NodeSpec),
    "swarm_views.PinnedImageView": Fields("ID NodeID"),
    "swarm_views.PlatformView": Fields("Architecture OS"),
    "swarm_views.PluginView": Fields("Type Name"),
    "swarm_views.PortStatusView": Fields("", Ports=list[PortConfig]),
    "swarm_views.ResourcesView": Fields("NanoCPUs MemoryBytes GenericResources"),
    "swarm_views.ScalingView": Fields("At Before After", Reason=own_text),
    "swarm_views.RestartsView": Fields("Count ExitCode", Err=mask_error),
    "swarm_views.ServiceStatusView": Fields("RunningTasks DesiredTasks CompletedTasks"),
    "swarm_views.ServiceView": Fields(
        "ID Version CreatedAt UpdatedAt Endpoint UpdateStatus ServiceStatus JobStatus Waiting NextRun LastScaling "
        "PinnedImage StoppedAt",
        Spec=ServiceSpec,
        PreviousSpec=ServiceSpec,
    ),
    "swarm_views.SpecView": Fields("ID Version CreatedAt UpdatedAt", Spec=DependencySpec),
    "swarm_views.SwarmView": Fields(
        "ID Version CreatedAt UpdatedAt TLSInfo RootRotationInProgress DefaultAddrPool SubnetSize DataPathPort "
        "JoinTokens",
        Spec=SwarmSpec,
    ),
    "swarm_views.TLSInfoView": Fields("TrustRoot CertIssuerSubject CertIssuerPublicKey"),
    "swarm_views.TaskStatusView": Fields(
        "Timestamp State ContainerStatus PortStatus PortCheck Listens Restarts", Message=mask_error, Err=mask_error
    ),
    "swarm_views.TaskView": Fields(
        "ID Version CreatedAt UpdatedAt Name ServiceID Slot NodeID Status DesiredState NetworksAttachments "
        "JobIteration GenericResources Volumes",
        Spec=TaskSpec,
        Labels=mask_labels,
        Cure=own_text,
    ),
    "swarm_views.UpdateStatusView": Fields("State StartedAt CompletedAt", Message=own_text),
    "swarm_views.Version": Fields("Index"),
    "swarm_views.VirtualIPView": Fields("NetworkID Addr"),
    "swarm_views.WaitingView": Fields("TaskID Slot NodeID State Since", Reason=mask_error, Cure=own_text),
    "system.AddressPool": Fields("Base Size"),
    "system.Commit": Fields("ID Expected"),
    "system.Component": Fields("Name Version Details"),
    "system.Firewall": Fields("Driver"),
    "system.IndexConfig": Fields("Name Secure Official", Mirrors=own_text),
    "system.PlatformName": Fields("Name"),
    "system.PluginNames": Fields("Volume Network Authorization Log"),
    "system.RegistryConfig": Fields(
        "InsecureRegistryCIDRs IndexConfigs AllowNondistributableArtifactsCIDRs "
        "AllowNondistributableArtifactsHostnames",
        Mirrors=own_text,
    ),
    "system.RemoteManager": Fields("NodeID Addr"),
    "system.SwarmInfo": Fields(
        "NodeID NodeAddr LocalNodeState ControlAvailable RemoteManagers Nodes Managers Cluster",
        Error=mask_error,
        Warnings=mask_error,
    ),
    "system.SystemInfo": Fields(
        "ID Containers ContainersRunning ContainersPaused ContainersStopped Images Driver DriverStatus DockerRootDir "
        "SystemStatus Plugins MemoryLimit SwapLimit KernelMemory KernelMemoryTCP PidsLimit CpuCfsPeriod CpuCfsQuota "
        "CPUShares CPUSet IPv4Forwarding BridgeNfIptables BridgeNfIp6tables Debug NFd OomKillDisable NGoroutines "
        "SystemTime ExecutionDriver LoggingDriver CgroupDriver CgroupVersion NEventsListener KernelVersion "
        "OperatingSystem OSVersion OSType Architecture IndexServerAddress RegistryConfig InitSha1 InitPath NCPU "
        "MemTotal NoProxy Name Labels ExperimentalBuild ServerVersion ShoalVersion ClusterStore ClusterAdvertise "
        "SecurityOptions Runtimes DefaultRuntime Swarm LiveRestoreEnabled Isolation InitBinary ContainerdCommit "
        "RuncCommit InitCommit ProductLicense DefaultAddressPools FirewallBackend CDISpecDirs GenericResources",
        HttpProxy=mask_proxy,
        HttpsProxy=mask_proxy,
        Warnings=mask_error,
    ),
    "system.VersionInfo": Fields(
        "Version ApiVersion GitCommit GoVersion Os Arch KernelVersion BuildTime Experimental Platform Components "
        "MinAPIVersion"
    ),
    "volume.Volume": Fields(
        "Name Driver Mountpoint Scope CreatedAt UsageData", Labels=mask_labels, Options=mask_options, Status=hide_all
    ),
    "volume.VolumeList": Fields("Volumes", Warnings=mask_error),
    "volume.VolumeUsage": Fields("RefCount Size"),
    "volumeviews.BackupView": Fields(
        "Snapshot Time FreezeSeconds Running Progress Waiting Checking Checked Started Shared",
        Error=mask_error,
        Warning=mask_error,
        CheckError=mask_error,
    ),
    "volumeviews.CopyProgress": Fields("CopiedBytes TotalBytes"),
    "volumeviews.StandbyView": Fields("Node Time FreezeSeconds Progress", Error=mask_error),
    "volumeviews.SwarmVolume": Fields(
        "Name NodeID Node Driver Size Empty Slots Writers Backup Backups Current Owners Path"
        " NamedBy AnonymousMounts Stack Project CopyOf Snapshot Standby Transfer MoveTargets",
        Status=mask_error,
    ),
    "volumeviews.SwarmVolumes": Fields("Volumes", Warnings=mask_error),
    "volumeviews.TransferView": Fields(
        "ID Kind State Target Volumes Progress Source SourceHasLeft LostSince OldCopies Slots WayBack",
        Message=mask_error,
        Warning=mask_error,
    ),
}
