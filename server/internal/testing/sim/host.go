package sim

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/testing/disktest"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// host is an address with a volume and settings, in a run with Mistakes. Over time it runs members of different ids; the
// id that its settings yield is its address. It stands in for datadir.Open and cluster.BootstrapConfig.
type host struct {
	s       *sim
	address uint64
	member  *member // whose directory is on the volume, or last was
	empty   bool

	// The settings: initial-cluster, with this host, and initial-cluster-state.
	listed   []*host
	existing bool

	off        bool // the operator has stopped it, or has never started it
	unresolved bool // its name is not in the DNS
	otherCA    bool // its certificates are of another CA than the first

	// replacing says that a `member replace` for this host is unfinished, or that it was added again with a removed member's
	// directory. It then serves only after the manual's recovery.
	replacing bool
}

func (h *host) peerURLs() []string { return []string{fmt.Sprintf("http://m%d:2380", h.address)} }

func (h *host) listsPeers() bool { return len(h.listed) > 1 }

func (h *host) serves() bool { return h.member.up && h.member.cluster.ready }

// founderView is the view of the seed that the settings yield.
func (h *host) founderView() identity.View {
	v := identity.View{ClusterID: clusterID, MemberID: h.address}
	for _, o := range h.listed {
		v.Members = append(v.Members, state.Member{ID: o.address, PeerURLs: o.peerURLs()})
		if o.address > uint64(h.s.Members) {
			v.ClusterID += 1 << (32 + o.address)
		}
	}
	return v
}

// become gives the host a new directory for the member with this id.
func (h *host) become(id uint64, files smallFiles, store *checkpoint) {
	n := h.s.nodes[id-1]
	n.tampered = h.member.tampered
	n.told = false
	n.disk = disktest.NewMem(h.s.rng.Uint64())
	n.files = files
	n.store = store
	n.createLog(wal.Base{Index: store.index, Term: store.term})
	h.member.gone = true
	n.gone = false
	h.member = n
	h.empty = false
}

// seedFounder stores a founder's seed with the keys of data. A restore changes the cluster id by what it adds.
func (h *host) seedFounder(data *checkpoint, restored uint64) {
	v := h.founderView()
	h.become(v.MemberID, smallFiles{clusterID: v.ClusterID + restored}, &checkpoint{
		index: bootIndex, term: bootTerm, revision: data.revision, compact: data.compact, rows: data.rows,
		version: state.LatestClusterVersion, members: v.Members, conf: confOf(v.Members),
	})
}

func noKeys() *checkpoint { return &checkpoint{revision: 1, compact: -1, conf: &raftpb.ConfState{}} }

// seedJoiner stores the seed for a decision to join.
func (h *host) seedJoiner(d identity.Decision) {
	h.s.counts.Joined++
	store := noKeys()
	store.members = d.Cluster.Members
	h.become(d.As.ID, smallFiles{clusterID: d.Cluster.ClusterID, record: identity.Record{ID: d.Cluster.ID, Former: d.Cluster.Former}}, store)
}

// wipe empties the volume of a host whose process has ended.
func (h *host) wipe() {
	h.seedFounder(noKeys(), 0) // so that the oracles find a directory without data
	h.empty = true
}

// startLater is the supervisor, which starts a process again that has ended.
func (h *host) startLater() {
	h.s.after(h.s.around(h.s.Outage/4), func() { h.member.restartIfDown() })
}

// load starts a member after a while, in which it accepts connections and does not respond.
func (n *member) load() {
	if n.loading || n.host.off {
		return
	}
	n.loading = true
	n.s.after(n.s.around(n.s.Loading), func() {
		n.loading = false
		if !n.up && !n.gone && !n.host.off {
			n.host.open()
		}
	})
}

// open starts the member in the host's directory, or the one that Decide chooses for an Empty directory.
func (h *host) open() {
	peers := h.listed
	if !h.empty && h.s.Mutant.fallsBack(h.member.inspect(), h.listsPeers()) {
		h.s.counts.FellBack++
		if store := h.member.store; store.index < bootIndex {
			peers = slices.Concat(peers, h.s.hostsOf(store.members))
		}
		h.wipe()
	}
	if h.empty && !h.bootstrap(peers) {
		h.startLater()
		return
	}
	n := h.member
	if n.files.marker == identity.Same {
		n.start()
	} else if stored := n.inspect(); stored.Lost && stored.Undecided() && stored.Disposable() {
		n.start()
	}
}

// inspect returns what the directory of a member that is down holds.
func (n *member) inspect() identity.Stored {
	if n.store.index > bootIndex {
		return identity.Stored{State: identity.Member} // without the cost of reading it
	}
	rec, _ := n.recover()
	m, err := n.store.load(n.machineConfig())
	if err != nil {
		n.s.violate("state", "member %d cannot load its checkpoint: %v", n.id, err)
	}
	return identity.Inspect(rec, m, n.files.marker == identity.Lost)
}

// bootstrap seeds an Empty directory, and reports whether it has.
func (h *host) bootstrap(peers []*host) bool {
	self := h.founderView()
	if h.existing {
		self = identity.View{}
	}
	settings := identity.Settings{PeerURLs: h.peerURLs(), JoinOnly: h.existing}
	switch d := h.s.Mutant.decide(settings, self, h.member.poll(peers)); {
	case d.Action == identity.Join && !d.KeepsSeed(self):
		h.s.operator.joining(h, d)
		h.seedJoiner(d)
	case d.Action == identity.Exit, h.existing:
		h.s.counts.Exits++
		return false
	default:
		h.seedFounder(noKeys(), 0)
	}
	return true
}

// hostsOf returns the hosts of members.
func (s *sim) hostsOf(members []state.Member) (hosts []*host) {
	for _, m := range members {
		hosts = append(hosts, s.nodes[m.ID-1].host)
	}
	return hosts
}

// hasHistory reports whether the volume has anything of a cluster that was founded.
func (h *host) hasHistory() bool {
	return h.member.files.record.ID != 0 || slices.ContainsFunc(h.member.store.members, identity.HasRun)
}
