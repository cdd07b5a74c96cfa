package admin

import "net"

// listenAddress is the resolved value of a --listen flag.
type listenAddress struct{ *net.TCPAddr }

// resolveListen resolves HOST:PORT. The caller listens on the result, because a name may resolve differently a second time.
func resolveListen(address string) (_ listenAddress, ok bool) {
	tcp, err := net.ResolveTCPAddr("tcp", address)
	return listenAddress{tcp}, err == nil && address != ""
}

// public reports whether other machines can connect, as they can to :PORT, 0.0.0.0 and [::]. Such an address needs a login.
func (a listenAddress) public() bool { return !a.IP.IsLoopback() }
