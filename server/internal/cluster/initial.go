package cluster

import (
	"cmp"
	"context"
	"crypto/sha1"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// initialMembers computes the ids of a new cluster as etcd does: a member's is the hash of its peer URLs and the token,
// and the cluster's the hash of its members' ids. Equal flags give equal ids on every member.
func initialMembers(c datadir.Founder, same func(a, b []string) bool) (seed datadir.Seed, _ error) {
	cluster, err := Parse(cmp.Or(c.InitialCluster, formatMember(c.Name, c.PeerURLs)))
	if err != nil {
		return seed, err
	}
	if _, err := ownURLs(cluster, c, same); err != nil {
		return seed, err
	}
	var members []state.Member
	var id wal.Identity
	for name, urls := range cluster {
		m := state.Member{ID: memberID(urls, c.Token), Name: name, PeerURLs: urls}
		if name == c.Name {
			id.MemberID = m.ID
		}
		members = append(members, m)
	}
	slices.SortFunc(members, func(a, b state.Member) int { return cmp.Compare(a.ID, b.ID) })
	h := sha1.New()
	for i, m := range members {
		if i > 0 && members[i-1].ID == m.ID {
			return seed, fmt.Errorf("initial-cluster gives %q and %q the same peer URLs", members[i-1].Name, m.Name)
		}
		_ = binary.Write(h, binary.BigEndian, m.ID)
	}
	id.ClusterID = binary.BigEndian.Uint64(h.Sum(nil))
	return datadir.Seed{Members: members, Identity: id}, nil
}

// ownURLs returns this member's URLs in initial-cluster, which must be the same as the advertised ones.
func ownURLs(cluster map[string][]string, c datadir.Founder, same func(a, b []string) bool) ([]string, error) {
	mine, ok := cluster[c.Name]
	if !ok {
		return nil, fmt.Errorf("initial-cluster does not name this member, %q", c.Name)
	}
	if !same(mine, c.PeerURLs) {
		return nil, fmt.Errorf("initial-cluster says %q is at %s, but initial-advertise-peer-urls is %s",
			c.Name, strings.Join(mine, ","), strings.Join(c.PeerURLs, ","))
	}
	return mine, nil
}

// formatMember returns one member's part of initial-cluster.
func formatMember(name string, urls []string) string {
	return name + "=" + strings.Join(urls, ","+name+"=")
}

func memberID(urls []string, token string) uint64 {
	sorted := slices.Sorted(slices.Values(urls))
	sum := sha1.Sum([]byte(strings.Join(sorted, "") + token))
	return binary.BigEndian.Uint64(sum[:])
}

// Founders implements datadir.Founders.
func Founders(f datadir.Founder) (datadir.Seed, error) {
	return initialMembers(f, newHostMatcher(context.Background(), net.DefaultResolver).sameURLs)
}

// Parse reads "name=url,name=url".
func Parse(s string) (map[string][]string, error) {
	cluster := make(map[string][]string)
	for part := range strings.SplitSeq(s, ",") {
		part = strings.TrimSpace(part)
		if part == "" {
			continue
		}
		name, u, ok := strings.Cut(part, "=")
		if !ok || name == "" {
			return nil, fmt.Errorf("initial-cluster: %q is not name=peer-url", part)
		}
		if err := endpoint.Check(u); err != nil {
			return nil, fmt.Errorf("initial-cluster: %w", err)
		}
		cluster[name] = append(cluster[name], u)
	}
	if len(cluster) == 0 {
		return nil, errors.New("initial-cluster names no member")
	}
	return cluster, nil
}
