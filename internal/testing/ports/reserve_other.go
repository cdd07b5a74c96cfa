//go:build !linux

package ports

import "net"

// Reserve is Addr for a caller that is not a test. These systems refuse a second bind, so the port is only free now.
func Reserve() (addr string, release func(), err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	return l.Addr().String(), func() {}, l.Close()
}
