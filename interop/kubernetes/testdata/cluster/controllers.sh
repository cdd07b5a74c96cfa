# Starts the components that need the API server, and this node's registration.

# Without leader election, a busy machine does not make them exit.
kube-controller-manager --kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0 \
  --node-monitor-grace-period=90s &> /var/log/kube-controller-manager.log &
kube-scheduler --kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0 &> /var/log/kube-scheduler.log &
coredns -conf /cluster/Corefile &> /var/log/coredns.log &

# Only this node has clients of a service. With the zeros, kube-proxy sets no kernel parameter.
kube-proxy --kubeconfig="$KUBECONFIG" --proxy-mode=nftables --oom-score-adj=0 --conntrack-max-per-core=0 \
  --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0 &> /var/log/kube-proxy.log &
