# A machine for Vagrant's docker provider: systemd and sshd. compose-test/provision installs the rest.
FROM debian:13
RUN apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
    systemd-sysv openssh-server sudo rsync && rm -f /usr/sbin/policy-rc.d
# The container is privileged, and the kernel is its host's.
RUN systemctl mask systemd-sysctl systemd-modules-load systemd-udevd systemd-udev-trigger systemd-binfmt \
    systemd-random-seed systemd-pstore apparmor getty.target fstrim.timer
# Vagrant replaces its well-known key at the first login.
ARG KEY
RUN useradd --create-home --shell /bin/bash vagrant && echo 'vagrant ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/vagrant && \
    mkdir /home/vagrant/.ssh && echo "$KEY" >/home/vagrant/.ssh/authorized_keys && chown -R vagrant: /home/vagrant
# The data root cannot be on the container's own overlay.
VOLUME /var/lib/shoal
ENV container=docker
STOPSIGNAL SIGRTMIN+3
# The argument lets systemd run on hosts with cgroup v1, too.
CMD ["/sbin/init", "SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1"]
