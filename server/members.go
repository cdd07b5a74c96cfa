package server

import (
	"context"
	"crypto/sha1"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// initialMembers computes ids and identity of a new cluster as etcd does: a
// member is the hash of its peer URLs and the token, the cluster the hash of
// its members. Equal flags give equal ids on every member. This member's URLs may
// be named there and advertised as addresses, if same says that they are the same.
func initialMembers(c Config, advertisePeers []string, same func(a, b []string) bool) ([]state.Member, wal.Identity, error) {
	spec := c.InitialCluster
	if spec == "" {
		parts := make([]string, len(advertisePeers))
		for i, u := range advertisePeers {
			parts[i] = c.Name + "=" + u
		}
		spec = strings.Join(parts, ",")
	}
	cluster, err := parseCluster(spec)
	if err != nil {
		return nil, wal.Identity{}, err
	}
	mine, ok := cluster[c.Name]
	if !ok {
		return nil, wal.Identity{}, fmt.Errorf("initial-cluster does not name this member, %q", c.Name)
	}
	if !same(mine, advertisePeers) {
		return nil, wal.Identity{}, fmt.Errorf("initial-cluster says %q is at %s, but initial-advertise-peer-urls is %s",
			c.Name, strings.Join(mine, ","), strings.Join(advertisePeers, ","))
	}
	var members []state.Member
	var id wal.Identity
	for name, urls := range cluster {
		m := state.Member{ID: memberID(urls, c.InitialClusterToken), Name: name, PeerURLs: urls}
		if name == c.Name {
			id.MemberID = m.ID
		}
		members = append(members, m)
	}
	slices.SortFunc(members, func(a, b state.Member) int {
		if a.ID < b.ID {
			return -1
		}
		return 1
	})
	h := sha1.New()
	for i, m := range members {
		if i > 0 && members[i-1].ID == m.ID {
			return nil, wal.Identity{}, fmt.Errorf("initial-cluster gives %q and %q the same peer URLs", members[i-1].Name, m.Name)
		}
		_ = binary.Write(h, binary.BigEndian, m.ID)
	}
	id.ClusterID = binary.BigEndian.Uint64(h.Sum(nil))
	return members, id, nil
}

func memberID(urls []string, token string) uint64 {
	sorted := slices.Sorted(slices.Values(urls))
	sum := sha1.Sum([]byte(strings.Join(sorted, "") + token))
	return binary.BigEndian.Uint64(sum[:])
}

func sameURLs(a, b []string) bool {
	trim := func(urls []string) []string {
		out := make([]string, len(urls))
		for i, u := range urls {
			out[i] = strings.TrimSuffix(u, "/")
		}
		slices.Sort(out)
		return out
	}
	return slices.Equal(trim(a), trim(b))
}

func founders(f datadir.Founder) (seed datadir.Seed, err error) {
	c := Config{Name: f.Name, InitialCluster: f.InitialCluster, InitialClusterToken: f.Token}
	seed.Members, seed.Identity, err = initialMembers(c, f.PeerURLs, newPlaces(context.Background(), net.DefaultResolver).sameURLs)
	return seed, err
}
