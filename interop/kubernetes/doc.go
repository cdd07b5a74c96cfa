// Package kubernetes runs deploy/helm, deploy/kubernetes/latchkey.yaml and the commands of docs/containers.md on Kubernetes.
//
//	go test -tags=deployment -count=1 -v -timeout=2h ./kubernetes
//
// The parts Chart, Manifest, TLS, Scaling and Recovery each have a namespace, and run side by side. Nodes follows them.
// To select parts, add for example -run 'TestKubernetesProcedures/(TLS|Scaling)'.
//
// It needs Debian with its package lists, Docker with cgroup v1, 8 GiB of memory, and the git history.
//
// The module in the directory components builds Kubernetes and CoreDNS, and .ci/tool builds Helm. Each node is a container
// with a kubelet, and with Debian's containerd, runc and CNI plugins. Five nodes have local volumes for the members. A sixth
// runs the control plane, which stores into Latchkey, and CoreDNS, kube-proxy, the manual's commands, and the pods that write.
//
// The nodes share an internal network. They have added capabilities but are not privileged, and their /proc/sys is
// read-only. testdata/cluster has the settings with which the components run so.
//
// # Not covered
//
//   - Helm 3, Argo CD, the Prometheus Operator, and versions of Kubernetes other than 1.37. The test uses Helm 4.
//   - Network volumes, enlarging a real volume, and a registry. The volumes are local, and the images are imported.
//   - Network policies, cgroup v2, draining a node, and recovering more than three members.
//   - With TLS, everything but founding, replacing a member, restoring and the console.
//   - An API server with more than a small cluster's data. This one stores its six nodes in one member.
package kubernetes
