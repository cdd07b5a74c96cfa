package sampler

import (
	"cmp"
	"context"
	"maps"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/readable"
)

const (
	// keyOverhead is what Latchkey charges to the quota for a key, beside its name and value.
	keyOverhead = 256
	// A measurement lists at most sizePages pages of sizePage keys, and one more for each
	// further range that the user may read.
	sizePages = 40
	sizePage  = 250
	// It reads values, sizeBatch at a time, until it has sizeValues of them or sizeBytes.
	sizeBatch  = 8
	sizeValues = 256
	sizeBytes  = 2 << 20
	// sizeRate limits the measurements of a namespace to this many bytes a millisecond.
	sizeRate = 20
)

// Size is how much of the store a namespace takes, with the namespaces below it. Only keys
// that the user may read count.
type Size struct {
	Prefix string
	Keys   int64
	// Bytes is the keys and their values, and 256 for each key: what Latchkey counts against
	// its quota. etcd also counts old revisions.
	Bytes int64
	// Estimated means that Bytes was extrapolated from a sample.
	Estimated bool
	Err       error // why there are no figures

	received int // bytes that the measurement read
}

func (s Size) cost() int { return s.received / sizeRate }

// Sizes measures the keys below each of some prefixes. The API tells the size of a value
// only by sending it, so this reads up to 256 values or about 2 MiB of each prefix, and
// then uses the result for a second for each 20 kB. An estimate assumes that keys whose
// names differ only in numbers have values of similar size.
func (s *Sampler) Sizes(ctx context.Context, prefixes ...string) ([]Size, error) {
	return each(ctx, s.root.tasks, parallel, prefixes, func(prefix string) Size {
		in := s.In(prefix)
		out, err := in.size.Get(ctx, s.conf.Interval, in.measure)
		out.Prefix, out.Err = prefix, err
		return out
	})
}

func (s *Sampler) measure() (Size, error) {
	ctx, cancel := context.WithTimeout(s.ctx, readTimeout)
	defer cancel()
	allowed, err := s.readable(ctx)
	if err != nil {
		return Size{}, err
	}
	m := measurement{client: s.root.client, strata: make(map[string]*stratum)}
	for _, span := range readable.Within(allowed, readable.Prefix(s.prefix)) {
		if err := m.count(ctx, span); err != nil {
			return Size{}, err
		}
	}
	// The order decides which strata are left out if there are too many.
	strata := slices.SortedFunc(maps.Values(m.strata), func(a, b *stratum) int {
		return cmp.Or(cmp.Compare(b.weight, a.weight), strings.Compare(a.keys[0], b.keys[0]))
	})
	if err := m.sample(ctx, strata); err != nil {
		return Size{}, err
	}
	return m.extrapolate(strata), nil
}

// measurement is a stratified sample. Keys of the same shape, such as the jobs of one
// queue, are assumed to have values of similar size.
type measurement struct {
	client   *client.Client
	strata   map[string]*stratum
	pages    int
	keyBytes float64
	received int
}

// stratum is the keys of one shape.
type stratum struct {
	keys   []string // those that were listed
	weight float64  // the number of all
	values int      // that were read
	bytes  int      // of those values
}

// identifier matches a number, a UUID's part or a hash.
var identifier = regexp.MustCompile(`[0-9a-f]*[0-9][[:alnum:]]*|\b[a-f]{4,}\b`)

// shape returns a key without its identifiers. When half of the pages are used up, keys
// with words for identifiers are the likely cause, and only the directory counts.
func (m *measurement) shape(key string) string {
	if m.pages > sizePages/2 {
		key = key[:strings.LastIndexByte(key, '/')+1]
	}
	return identifier.ReplaceAllString(key, "#")
}

// count sorts the keys of a span into strata. Where a page ends in a run of one shape, it
// counts the rest of the run instead of listing it, in steps that grow.
func (m *measurement) count(ctx context.Context, span readable.Span) error {
	for previous := ""; ; {
		page, err := m.client.Get(ctx, span.From, span.Option(), client.KeysOnly(), client.Limit(sizePage))
		if err != nil {
			return err
		}
		kvs := page.KVs
		if m.pages++; !page.More || m.pages >= sizePages {
			m.add(kvs, page.Count)
			return nil
		}
		from, last := kvs[len(kvs)*4/5].Key, kvs[len(kvs)-1].Key
		run, n := readable.Span{From: last, End: last + "\x00"}, int64(1)
		if m.shape(from) == m.shape(last) {
			if previous != "" && m.shape(previous) == m.shape(last) {
				from = previous
			}
			run = readable.Within([]readable.Span{span}, around(from, last))[0]
			res, err := m.client.Get(ctx, run.From, run.Option(), client.CountOnly())
			if err != nil {
				return err
			}
			n = res.Count
		}
		i := search(kvs, run.From)
		m.add(kvs[:i], int64(i))
		m.add(kvs[i:], n)
		if run.End == span.End {
			return nil
		}
		span.From, previous = run.End, last
	}
}

// around returns the span of the common prefix of two keys, the first of which is the
// smaller. If they differ in a digit, it ends with the digits.
func around(a, b string) readable.Span {
	n := 0
	for n < len(a) && a[n] == b[n] {
		n++
	}
	if '0' <= b[n] && b[n] <= '9' {
		return readable.Span{From: b[:n], End: b[:n] + ":"}
	}
	return readable.Prefix(b[:n])
}

// add records some keys that stand for n.
func (m *measurement) add(kvs []client.KV, n int64) {
	for _, kv := range kvs {
		shape, weight := m.shape(kv.Key), float64(n)/float64(len(kvs))
		s := m.strata[shape]
		if s == nil {
			s = &stratum{}
			m.strata[shape] = s
		}
		s.keys, s.weight = append(s.keys, kv.Key), s.weight+weight
		m.keyBytes += weight * float64(len(m.client.Prefix())+len(kv.Key))
		m.received += len(kv.Key)
	}
}

// sample reads a value of each stratum in turn. The first turn may exceed the limit of
// bytes fourfold, so that a few large values do not hide the other strata.
func (m *measurement) sample(ctx context.Context, strata []*stratum) error {
	type pick struct {
		stratum *stratum
		key     string
		turn    int
	}
	var picks []pick
	random := rand.New(rand.NewPCG(1, 1)) // unchanged data has an unchanged estimate
	for _, s := range strata {
		for turn, i := range random.Perm(len(s.keys)) {
			picks = append(picks, pick{s, s.keys[i], turn})
		}
	}
	slices.SortStableFunc(picks, func(a, b pick) int { return cmp.Compare(a.turn, b.turn) })
	for batch := range slices.Chunk(picks[:min(len(picks), sizeValues)], sizeBatch) {
		if m.received > 4*sizeBytes || m.received > sizeBytes && batch[0].turn > 0 {
			break
		}
		ops := make([]client.Op, len(batch))
		for i, p := range batch {
			ops[i] = client.OpGet(p.key)
		}
		res, err := m.client.Txn().Then(ops...).Commit(ctx)
		if err != nil {
			return err
		}
		for i, result := range res.Results {
			for _, kv := range result.Get.KVs {
				batch[i].stratum.values++
				batch[i].stratum.bytes += len(kv.Value)
				m.received += len(kv.Value)
			}
		}
	}
	return nil
}

// extrapolate gives a stratum without a sample the median of the others' means.
func (m *measurement) extrapolate(strata []*stratum) Size {
	var keys, unsampled, values float64
	var means []float64
	bytes := m.keyBytes
	for _, s := range strata {
		if keys += s.weight; s.values == 0 {
			unsampled += s.weight
			continue
		}
		mean := float64(s.bytes) / float64(s.values)
		means, bytes, values = append(means, mean), bytes+mean*s.weight, values+float64(s.values)
	}
	if slices.Sort(means); len(means) > 0 {
		bytes += unsampled * means[len(means)/2]
	}
	keys = math.Round(keys)
	return Size{Keys: int64(keys), Bytes: int64(math.Round(bytes + keys*keyOverhead)), Estimated: values < keys, received: m.received}
}
