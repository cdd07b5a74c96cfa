package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// leaseSteps are what can happen to one lease of a second, by name.
func leaseSteps(s *sim, leader *member) map[string]func() {
	const id = 7
	leader.rate = 1
	leases := s.oracle.leases
	term := uint64(4)
	apply := func(c state.Command) {
		s.oracle.applying(leader, replica.Entry{Index: s.oracle.index() + 1, Term: term}, []state.Command{c})
	}
	var decision *expiry
	var call leaseCall
	return map[string]func(){
		"grant":  func() { apply(command(state.KindLeaseGrant, &pb.LeaseGrantRequest{ID: id, TTL: 1})) },
		"revoke": func() { apply(command(state.KindLeaseRevoke, &pb.LeaseRevokeRequest{ID: id})) },
		"600ms":  func() { s.now += ms(600) },
		"renew":  func() { leases.renewed(leases.beginCall(), id, time.Second) },
		"refuse": func() { leases.renewed(leases.beginCall(), id, 0) },
		"send":   func() { call = leases.beginCall() },
		"ack":    func() { leases.renewed(call, id, time.Second) },
		"hold":   func() { leases.held = id },
		"elect":  func() { term++ },
		"decide": func() {
			decision = leases.proposing(leader, term, &state.ExpireLeases{IDs: []int64{id}, Seen: s.oracle.index()})
		},
		"drop":   func() { leases.dropped(decision) },
		"expire": func() { apply(command(state.KindExpireLeases, decision.ExpireLeases)) },
	}
}

// In each script, only the last step may break a rule.
func TestLeaseOracle(t *testing.T) {
	for script, oracle := range map[string]string{
		"grant renew 600ms 600ms decide refuse expire refuse":           "",
		"grant 600ms 600ms decide drop renew 600ms 600ms decide expire": "",
		"grant 600ms 600ms decide send revoke grant ack expire":         "",
		"grant 600ms 600ms decide revoke grant expire renew":            "",

		"grant 600ms decide expire":                                "lease",
		"grant 600ms renew 600ms decide expire":                    "lease",
		"grant 600ms 600ms decide elect expire":                    "lease",
		"grant 600ms 600ms decide drop expire":                     "lease",
		"grant 600ms 600ms decide renew 600ms 600ms decide expire": "lease",
		"grant 600ms 600ms decide expire renew":                    "lease",
		"grant 600ms 600ms revoke grant decide expire":             "lease",
		"grant revoke renew":                                       "lease",
		"grant refuse":                                             "lease",
		"grant hold 600ms 600ms decide expire":                     "renewal",
	} {
		t.Run(script, func(t *testing.T) {
			steps := leaseSteps(bench(t))
			var v *Violation
			for name := range strings.FieldsSeq(script) {
				require.Nil(t, v, "before %s", name)
				v = caught(steps[name])
			}
			if oracle == "" {
				require.Nil(t, v)
			} else {
				requireViolation(t, oracle, v)
			}
		})
	}
}
