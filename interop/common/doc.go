// Command common runs etcd's own black-box suite, package tests/common of etcd
// 3.7.5, with latchkey in the place of the etcd binary and stock etcdctl and
// etcdutl, and the same suite with etcd itself. It prints the totals, which
// docs/internals/proofs.md quotes, and fails if a test that passes with etcd does not pass
// with latchkey.
//
// It is a module of its own: the suite pulls in versions that the other
// interop tests need not follow.
//
//	go run .                  both servers, the whole suite: half an hour on two cores
//	go run . -reuse etcd      the same, with etcd's results from the log of the last run
//	go run . -servers latchkey -run 'TestAuth|TestMember'
package main
