package peer

import (
	"cmp"
	"fmt"
	"net/url"
)

// address is where a member may be reached.
type address struct {
	network string // "tcp" or "unix"
	host    string // host and port, or the path of the socket
	name    string // that the member's certificate must be for
	secure  bool
}

// parseAddress reads a peer URL. As in etcd, unix://name:port is a socket of that name in the working directory.
func parseAddress(raw string, network Network) (address, error) {
	u, err := url.Parse(raw)
	if err != nil {
		return address{}, err
	}
	a := address{network: "tcp", host: u.Host, name: cmp.Or(u.Hostname(), "localhost"), secure: u.Scheme == "https" || u.Scheme == "unixs"}
	switch {
	case u.Scheme == "unix" || u.Scheme == "unixs":
		a.network, a.host = "unix", u.Host+u.Path+u.Opaque
	case u.Scheme != "http" && u.Scheme != "https" || u.Port() == "":
		return address{}, fmt.Errorf("peer URL %q is not of the form http://host:port", raw)
	}
	if a.secure && network.Client == nil {
		return address{}, fmt.Errorf("peer URL %q needs TLS, which is not configured: set peer-cert-file and peer-key-file, or peer-auto-tls", raw)
	}
	return a, nil
}
