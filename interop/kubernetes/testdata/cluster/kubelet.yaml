apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication:
  x509: {clientCAFile: /shared/cluster.crt}
clusterDomain: cluster.local
resolvConf: ""
runtimeRequestTimeout: 5m

# The kernel and the disk are the host's, and are taken as they are.
protectKernelDefaults: true
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
makeIPTablesUtilChains: false
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: 0%}
