// Package chart tests deploy/helm without a cluster, and that deploy/kubernetes/latchkey.yaml is rendered from it.
//
// The tests need helm, the build tag of that name, and the git history: run ".ci/run chart". To render the manifest again,
// and to copy the alert rules of deploy/prometheus into the chart:
//
//	go test -tags=helm ./tests/chart -run 'TestManifestIsRendered|TestRulesAreCopies' -rewrite
//
// interop/kubernetes runs the chart on Kubernetes.
package chart
