package schema

import (
	"cmp"
	"encoding/binary"
	"math/bits"
	"slices"
	"strings"
)

// Parts is a set of the jobs of one chunk, which has at most 64.
type Parts uint64

// Has reports whether the set contains a job.
func (p Parts) Has(part int) bool { return p>>part&1 == 1 }

// With returns the set with a job added.
func (p Parts) With(part int) Parts { return p | 1<<part }

// Without returns the set with a job removed.
func (p Parts) Without(part int) Parts { return p &^ (1 << part) }

// Len returns the number of jobs in the set.
func (p Parts) Len() int { return bits.OnesCount64(uint64(p)) }

func (p Parts) encode() string {
	var b [8]byte
	binary.LittleEndian.PutUint64(b[:], uint64(p))
	used := (bits.Len64(uint64(p)) + 7) / 8
	return string(b[:used])
}

func decodeParts(s string) Parts {
	var b [8]byte
	copy(b[:], s)
	return Parts(binary.LittleEndian.Uint64(b[:]))
}

// Entry is one claim in a journal.
type Entry struct {
	Key      string
	Create   int64 // the item's create revision, which identifies it together with Key
	Failures int   // failed attempts, in addition to the item's
	Crashes  int   // deaths of workers that held the claim, in addition to the item's
	Parked   bool  // it cannot start until the journal is rewritten, so its worker's death does not count
	Group    string
	Done     Parts // the jobs of a chunk that have ended
	Note
}

// Note is the state that a parked journal stores. The journal of a worker has only its Failing.
type Note struct {
	NotBefore int64 // ms since 1970: the end of the backoff
	Started   bool  // the job has run, so it does not expire, and has freed a key that lasts until its start
	LastError string
	Tried     string // see Item.Tried
	History   History
	Repeats   int    // see Item.Repeats
	Hung      string // see Item.Hung
	Failing   Failing
}

// noteSuffix marks an entry that has the Note of the previous entry in place of Done. It names no item.
const noteSuffix = "#"

func (n Note) encode() string {
	b := appendNumber(appendNumber(nil, max(0, n.NotBefore)), withFlag(0, n.Started))
	b = appendString(appendString(b, n.LastError), n.Tried)
	failing := n.Failing.Since > 0
	extended := n.Repeats > 0 || n.Hung != "" || failing
	if n.History != "" || extended {
		b = appendString(b, string(n.History)) // may be absent
	}
	if extended {
		b = appendString(appendNumber(b, int64(n.Repeats)), n.Hung) // may be absent
	}
	if failing {
		b = appendString(appendNumber(b, n.Failing.Since), n.Failing.Error) // may be absent
	}
	return string(b)
}

func decodeNote(s string) Note {
	r := reader{rest: []byte(s)}
	return Note{
		NotBefore: r.number(), Started: r.number() == 1, LastError: r.string(), Tried: r.string(), History: History(r.string()),
		Repeats: int(r.number()), Hung: r.string(), Failing: Failing{Since: r.number(), Error: r.string()},
	}
}

// usualEntryBytes is enough for the entry of a ready item without a group or a note.
const usualEntryBytes = 64

// EncodeJournal returns the value of a journal, which lists the entries in the order of their items' creation.
func EncodeJournal(entries []Entry) []byte {
	sorted := make([]*Entry, len(entries))
	for i := range entries {
		sorted[i] = &entries[i]
	}
	slices.SortFunc(sorted, byCreation)
	b := make([]byte, 0, 1+len(entries)*usualEntryBytes)
	b = append(b, formatVersion)
	for _, e := range sorted {
		b = appendEntry(b, e, e.Done.encode())
		if e.Note != (Note{}) {
			b = appendEntry(b, &Entry{Key: e.Key + noteSuffix, Create: 1, Parked: true}, e.encode())
		}
	}
	return b
}

func byCreation(a, b *Entry) int {
	if a.Create != b.Create {
		return cmp.Compare(a.Create, b.Create)
	}
	return strings.Compare(a.Key, b.Key)
}

func appendEntry(b []byte, e *Entry, last string) []byte {
	b = appendNumber(appendString(b, e.Key), e.Create)
	b = appendNumber(appendNumber(b, int64(e.Failures)), withFlag(e.Crashes, e.Parked))
	return appendString(appendString(b, e.Group), last)
}

// ClaimedGroups returns the group of each claim of a journal that has one. A parked journal claims nothing.
func ClaimedGroups(journal KV) (groups []string) {
	if IsParked(journal.Key) {
		return nil
	}
	entries, _ := DecodeJournal(journal.Value) // a damaged entry claims nothing
	for _, e := range entries {
		if e.Group != "" {
			groups = append(groups, e.Group)
		}
	}
	return groups
}

// DecodeJournal decodes a journal. With ErrDamaged it returns the entries before the damage.
func DecodeJournal(value []byte) (entries []Entry, err error) {
	r := newReader(value)
	for len(r.rest) > 0 {
		e := Entry{Key: r.string(), Create: r.number(), Failures: int(r.number())}
		e.Crashes, e.Parked = r.flagged()
		e.Group = r.string()
		switch last := r.string(); {
		case r.err != nil:
		case len(entries) > 0 && strings.HasSuffix(e.Key, noteSuffix):
			entries[len(entries)-1].Note = decodeNote(last)
		default:
			e.Done = decodeParts(last)
			entries = append(entries, e)
		}
	}
	return entries, r.err
}
