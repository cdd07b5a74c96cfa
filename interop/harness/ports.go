package harness

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"

	"golang.org/x/sys/unix"
)

// Ports come from below the kernel's ephemeral range, so no outgoing connection takes one while its member is down, and
// from below those of etcd's own suite.
const (
	firstPort = 10000
	lastPort  = 20000
	portTries = 1000
)

// reservations are UDP sockets with the numbers of the TCP ports that were handed out. They stay open until the process
// ends, which keeps other test processes from choosing the port of a member that is down.
var reservations struct {
	sync.Mutex
	held []net.PacketConn
}

// ReservePorts returns n free loopback addresses that no other caller gets, in this process or another.
func ReservePorts(n int) (addrs []string, err error) {
	reservations.Lock()
	defer reservations.Unlock()
	for try := 0; len(addrs) < n; try++ {
		if try == portTries {
			return nil, fmt.Errorf("no %d free ports between %d and %d", n, firstPort, lastPort)
		}
		if addr, err := reserve(firstPort + rand.IntN(lastPort-firstPort)); err == nil {
			addrs = append(addrs, addr)
		}
	}
	return addrs, nil
}

func reserve(port int) (addr string, err error) {
	held, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port})
	if err != nil {
		return "", err
	}
	if err := probe(port); err != nil {
		return "", errors.Join(err, held.Close())
	}
	reservations.held = append(reservations.held, held)
	return held.LocalAddr().String(), nil
}

// probe binds the TCP port without listening. A child that is forked meanwhile has a copy of the socket until it execs,
// and a listening copy would keep the port from the member.
func probe(port int) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	unix.CloseOnExec(fd)
	return errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1),
		unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: port}),
		unix.Close(fd),
	)
}
