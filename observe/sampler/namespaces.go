package sampler

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// In returns the sampler of a namespace below that of s. It shares the reads and the
// history with all other results for that namespace, and stops when the root is closed.
func (s *Sampler) In(prefix string) *Sampler {
	if prefix == "" {
		return s
	}
	return s.root.namespaces.get(s.root, s.prefix+prefix)
}

// Tally is how much a namespace has.
type Tally struct {
	// Prefix is the namespace, relative to the sampler's.
	Prefix                string
	Queues, Topics, Locks int
}

// Namespaces returns the sampler's own namespace, and then those below it that have a
// queue, a topic or a batch, by prefix. With an error, the list may be incomplete.
func (s *Sampler) Namespaces(ctx context.Context) ([]Tally, error) {
	found := s.root.index.get(ctx)
	queues, topics := found.below(s.prefix, queueForm), found.below(s.prefix, topicForm)
	prefixes := prefixesOf(queues, topics, found.below(s.prefix, batchForm))
	names := found.names.split(s.prefix, prefixes)
	out := make([]Tally, len(prefixes))
	for i, prefix := range prefixes {
		out[i] = Tally{Prefix: prefix, Queues: len(queues[prefix]), Topics: len(topics[prefix]), Locks: len(names[prefix].Locks)}
	}
	return out, found.incomplete()
}

// prefixesOf returns "" and the namespaces of some queues, topics and batch sets, sorted.
func prefixesOf(lists ...map[string][]string) []string {
	prefixes := []string{""}
	for _, byNamespace := range lists {
		prefixes = slices.AppendSeq(prefixes, maps.Keys(byNamespace))
	}
	slices.Sort(prefixes)
	return slices.Compact(prefixes)
}

// namespaces holds the samplers of the namespaces that are in use.
type namespaces struct {
	mu   sync.Mutex
	open map[string]openNamespace
}

type openNamespace struct {
	sampler *Sampler
	used    time.Time
}

func (n *namespaces) get(root *Sampler, prefix string) *Sampler {
	n.mu.Lock()
	defer n.mu.Unlock()
	s := n.open[prefix].sampler
	if s == nil {
		s = newSampler(root.client.Namespace(prefix), root.conf)
		s.ctx = root.ctx
		s.root = root
		s.prefix = prefix
		if len(n.open) >= namespacesMax {
			return s
		}
	}
	if n.open == nil {
		n.open = make(map[string]openNamespace)
	}
	n.open[prefix] = openNamespace{s, time.Now()}
	return s
}

// below returns the samplers whose namespace starts with prefix.
func (n *namespaces) below(prefix string) (out []*Sampler) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for name, open := range n.open {
		if strings.HasPrefix(name, prefix) {
			out = append(out, open.sampler)
		}
	}
	return out
}

// prune forgets the namespaces whose history has run out.
func (n *namespaces) prune() {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.open, func(_ string, open openNamespace) bool { return time.Since(open.used) > historySpan })
}
