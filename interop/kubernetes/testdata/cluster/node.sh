# Makes this container a node. The argument is the address range of its pods.
pods=$1

# The cgroup namespace is private, so these mounts show only the container's own cgroups.
for hierarchy in $(findmnt --noheadings --list --types cgroup --output TARGET); do
  mount -o remount,bind,rw "$hierarchy"
done
mount --make-rshared /

# A kubelet requires these values, which are global to the kernel. /proc/sys stays read-only, and with
# protectKernelDefaults the kubelet only compares them. It reads plain files that exist only in this container.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  file=$(mktemp --tmpdir=/run)
  echo "${setting#*=}" > "$file"
  mount --bind --read-only "$file" "/proc/sys/${setting%=*}"
done

# It also opens the kernel's log, which the container does not get.
ln -s null /dev/kmsg
tr -d - < /proc/sys/kernel/random/uuid > /etc/machine-id

mkdir -p /etc/cni/net.d
cat > /etc/cni/net.d/pods.conflist <<END
{
  "cniVersion": "1.0.0",
  "name": "pods",
  "plugins": [{"type": "ptp", "ipam": {"type": "host-local", "subnet": "$pods", "routes": [{"dst": "0.0.0.0/0"}]}}]
}
END

containerd --config=/cluster/containerd.toml &> /var/log/containerd.log &
ctr --connect-timeout=2m version
for archive in /shared/images/*.tar; do
  ctr --namespace=k8s.io images import --index-name="docker.io/library/$(basename "$archive" .tar)" "$archive"
done

kubelet --config=/cluster/kubelet.yaml --kubeconfig="$KUBECONFIG" --node-ip="$(hostname -i)" \
  --cluster-dns="$(getent hosts control | awk '{ print $1 }')" &> /var/log/kubelet.log &
