# What a container sees, for any busybox: `== topic`, then lines of `name<tab>value`. Few processes: it is run often.
{
    echo "== addresses"
    ip -o addr
    echo "== links"
    ip -o link
    echo "== routes"
    ip route
    ip -6 route
    echo "== files"
    stat -c "%n %F %a %u:%g %t:%T" / /* /dev/* /etc/hostname /etc/hosts /etc/resolv.conf /srv/* /srv/data/* /data/* \
        /data/sub/* /mnt/* /tmp/* /run/*
    echo "== process"
    echo "directory $(pwd)"
    echo "hostname $(hostname)"
} 2>/dev/null | awk '
    function file(path, name, line, all) {
        while ((getline line <path) > 0) all = all " " line
        close(path)
        if (all != "") print name "\t" all
    }
    function lines(path, pattern, line) {
        while ((getline line <path) > 0) if (line ~ pattern) { sub(/[ \t]+/, "\t", line); print line }
        close(path)
    }
    function mounts(i, j, o) {
        while ((getline <"/proc/self/mountinfo") > 0) {
            i = 7
            while ($i != "-") i++
            o = $6
            for (j = 7; j < i; j++) { sub(/:.*/, "", $j); o = o " " $j }
            print $5 "\t" o " " $(i + 1) " " ($(i + 1) == "overlay" ? "" : $(i + 3))
        }
    }
    /^== / { topic = $2 }
    topic == "addresses" { sub(/^[0-9]*: /, ""); sub(/ *valid_lft.*/, "") }
    topic == "links" {
        sub(/^[0-9]*: /, ""); sub(/@if[0-9]*/, ""); sub(/ qlen [0-9]*/, ""); sub(/ *link-netnsid [0-9]* */, "")
        sub(/ *\\ */, " "); sub(/:/, "")
    }
    !/^== / { sub(/ +/, "\t") }
    { print }
    END {
        file("/proc/self/oom_score_adj", "oom")
        file("/proc/sys/kernel/domainname", "domain")
        lines("/proc/self/status", "^(Uid|Gid|Groups|CapInh|CapPrm|CapEff|CapBnd|CapAmb|NoNewPrivs|Seccomp|Umask):")
        print "== environment"
        for (name in ENVIRON) print name "\t" ENVIRON[name]
        print "== limits"
        while ((getline line <"/proc/self/limits") > 0) if (line !~ /^Limit/) { sub(/   */, "\t", line); print line }
        print "== cgroup"
        n = split("memory/memory.limit_in_bytes memory/memory.soft_limit_in_bytes memory/memory.memsw.limit_in_bytes " \
            "memory/memory.swappiness memory/memory.oom_control cpu/cpu.shares cpu/cpu.cfs_period_us cpu/cpu.cfs_quota_us " \
            "cpuset/cpuset.cpus cpuset/cpuset.mems pids/pids.max blkio/blkio.weight blkio/blkio.throttle.read_bps_device " \
            "blkio/blkio.throttle.write_bps_device blkio/blkio.throttle.read_iops_device", names, " ")
        for (i = 1; i <= n; i++) file("/sys/fs/cgroup/" names[i], names[i])
        print "== devices"
        while ((getline <"/sys/fs/cgroup/devices/devices.list") > 0) print $1 " " $2 "\t" $3
        print "== hosts"
        lines("/etc/hosts", ".")
        print "== resolv"
        lines("/etc/resolv.conf", ".")
        print "== sysctls"
        n = split("net/ipv4/ip_unprivileged_port_start net/ipv4/ping_group_range net/ipv4/ip_forward " \
            "net/ipv4/tcp_syncookies net/core/somaxconn net/ipv6/conf/all/disable_ipv6 net/ipv6/conf/lo/disable_ipv6 " \
            "net/ipv6/conf/eth0/disable_ipv6 kernel/shmmax kernel/shmall kernel/shmmni kernel/msgmax kernel/msgmnb " \
            "kernel/sem fs/mqueue/msg_max", names, " ")
        for (i = 1; i <= n; i++) file("/proc/sys/" names[i], names[i])
        print "== mounts"
        mounts()
        # Each runtime has its own order of mounts, and `docker logs --tail` is asked for up to two lines.
        print "== end"
        print "== end"
    }'
