package harness

import (
	"fmt"
	"path/filepath"
	"strings"
)

// NewMember appends a member that is set up to join the cluster, with the program of the first one. It is not started,
// and the caller adds it to the cluster's membership. The cluster must have no Network and no Disks.
func (c *Cluster) NewMember() (*Member, error) {
	addrs, err := ReservePorts(2)
	if err != nil {
		return nil, err
	}
	first := c.Members[0]
	name := fmt.Sprintf("m%d", len(c.Members))
	m := &Member{
		Name: name, DataDir: filepath.Join(c.dir, name),
		ClientURL: "http://" + addrs[0], PeerURL: "http://" + addrs[1], listenURL: "http://" + addrs[1],
		env: first.env,
	}
	first.mu.Lock()
	m.binary = first.binary
	first.mu.Unlock()
	c.Members = append(c.Members, m)
	var initial []string
	for _, other := range c.Members {
		initial = append(initial, other.Name+"="+other.PeerURL)
	}
	m.args = append(m.ownArgs(c.Kind), "--initial-cluster-state=existing", "--initial-cluster="+strings.Join(initial, ","))
	return m, nil
}
