package harness

import (
	"fmt"

	"github.com/latchkey-go/latchkey/internal/testing/ports"
)

// ReservePorts returns n free loopback addresses. Until the process ends, the kernel gives their ports to no other
// socket, also while a member is down.
func ReservePorts(n int) (addrs []string, err error) {
	for range n {
		addr, _, err := ports.Reserve()
		if err != nil {
			return nil, fmt.Errorf("reserve a port: %w", err)
		}
		addrs = append(addrs, addr)
	}
	return addrs, nil
}
