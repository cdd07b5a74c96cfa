package web

import (
	"net/http"
	"sync"
)

const (
	keepAlivePath = "/v3/lease/keepalive"
	// renewalsMax is how many keep-alive requests a connection can have whatever its user holds, as over gRPC.
	renewalsMax = 16
)

// renewals counts the keep-alive requests of each connection. One of HTTP/1 has a single request, and is not counted.
type renewals struct {
	mu   sync.Mutex     // protects open
	open map[string]int // by the client's address
}

// enter reports whether the connection of r may have another. If so, the caller calls leave.
func (c *renewals) enter(r *http.Request) bool {
	if r.ProtoMajor == 1 {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open[r.RemoteAddr] == renewalsMax {
		return false
	}
	if c.open == nil {
		c.open = make(map[string]int)
	}
	c.open[r.RemoteAddr]++
	return true
}

func (c *renewals) leave(r *http.Request) {
	if r.ProtoMajor == 1 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open[r.RemoteAddr]--
	if c.open[r.RemoteAddr] == 0 {
		delete(c.open, r.RemoteAddr)
	}
}
