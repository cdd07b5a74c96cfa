// Package agent tests "latchkey agent" as a process, on Latchkey and on etcd: under kill -9, against its OpenAPI document,
// and with the commands of its manual. It also runs one set of scenarios with Python's Agent and AsyncAgent and with the
// Node client. It needs bash, curl, ip, openssl, nginx, HAProxy, node, pypy3, and python3 with aiohttp.
package agent
