// Package agent tests "latchkey agent" as a process, on Latchkey and on etcd: under kill -9, against its OpenAPI document,
// and with the commands of its manual. It also runs one set of scenarios with the Python and the Node client. It needs
// bash, curl, python3 and node.
package agent
