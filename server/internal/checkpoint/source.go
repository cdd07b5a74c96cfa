package checkpoint

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

var (
	// ErrNoHash: the file does not end in the hash that a snapshot has. It may be a copy of a database file.
	ErrNoHash = errors.New("file does not end in a hash")
	// ErrVersion: the file is of a version of etcd's storage that this program does not read.
	ErrVersion = errors.New("unknown storage version")
)

// snapshotUnit is what the length of a database file is a multiple of. A snapshot has a SHA-256 of the file behind it.
const snapshotUnit = 512

// Origins of a Source.
const (
	OriginEtcd     = "etcd"
	OriginLatchkey = "latchkey"
)

// About is what a database file holds.
type About struct {
	Origin  string // OriginEtcd or OriginLatchkey: who wrote to it last
	Version string // of etcd's storage schema, as in "3.7.0"; empty before 3.6
	// Hash is the CRC32C of all rows that `etcdutl snapshot status` shows.
	Hash     uint32
	Revision int64 // current
	Compact  int64 // the lowest revision that can be read; -1 when nothing was ever compacted
	Keys     int   // that exist, as etcdutl counts them
	Leases   int
	Members  int
	Bytes    int64 // of the database, without the hash behind it

	Index, Term         uint64 // of the last entry applied
	ClusterID, MemberID uint64 // zero in a file of etcd, which does not say

	// Digest stands for the keys, leases, users, roles, quotas and alarms: equal contents have equal digests, whoever wrote them.
	Digest uint64
	// Hashed says that the file ends in a hash, which is right.
	Hashed bool
}

// Source is a database file of etcd 3.6 or 3.7, or of ours, that was read whole: a snapshot, or the file of a member
// that is stopped. It is locked against writers until Close.
type Source struct {
	path    string
	file    *os.File
	layout  layout
	about   About
	members []state.Member
	leases  map[int64]bool
}

// OpenSource reads all of a file, page by page, and refuses one that is damaged (ErrDamaged), none of etcd's or ours
// (ErrForeign) or in use (ErrInUse). With needHash it also refuses one without a hash at
// its end (ErrNoHash) and verifies that; otherwise a hash is left aside. The caller closes the source.
func OpenSource(path string, needHash bool) (*Source, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	s := &Source{path: path, file: f, about: About{Hashed: needHash}}
	if err := s.read(); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, errors.Join(err, s.Close()))
	}
	return s, nil
}

func (s *Source) read() error {
	err := disk.TryLock(s.file, false)
	if errors.Is(err, disk.ErrLocked) {
		return ErrInUse
	}
	if err == nil && s.about.Hashed {
		err = checkHash(s.file)
	}
	if err != nil {
		return err
	}
	if s.layout, err = readMeta(s.file); err != nil {
		return err
	}
	if s.layout.metas != 2 {
		// The other one may be of an older transaction. A member has its log to tell, a copy has not.
		return fmt.Errorf("one of its two meta pages is not valid: %w", ErrDamaged)
	}
	if !s.about.Hashed {
		if err := readAhead(s.file, s.layout.size()); err != nil {
			return err
		}
	}
	return s.survey()
}

// readAhead reads the file once in order, into the page cache: a walk in the order of the rows would wait for
// a cold disk page by page. checkHash has the same effect.
func readAhead(f io.ReaderAt, size int64) error {
	buf := make([]byte, min(size, readAheadBytes))
	for offset := int64(0); offset < size; offset += readAheadBytes {
		if _, err := f.ReadAt(buf, offset); err != nil && err != io.EOF {
			return err
		}
	}
	return nil
}

// About returns what the file holds.
func (s *Source) About() About { return s.about }

// Members returns the members of the cluster that wrote the file.
func (s *Source) Members() []state.Member { return s.members }

// Close lets go of the file.
func (s *Source) Close() error { return disk.CloseLocked(s.file) }

// checkHash holds the file against the hash at its end.
func checkHash(f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("not a regular file: %w", ErrForeign)
	}
	if info.Size()%snapshotUnit != sha256.Size {
		return fmt.Errorf("%w: the snapshot is truncated, or this is a copy of a database file", ErrNoHash)
	}
	body := info.Size() - sha256.Size
	sum := sha256.New()
	if _, err := io.Copy(sum, io.NewSectionReader(f, 0, body)); err != nil {
		return err
	}
	want := make([]byte, sha256.Size)
	if _, err := f.ReadAt(want, body); err != nil {
		return err
	}
	if !bytes.Equal(sum.Sum(nil), want) {
		return fmt.Errorf("SHA-256 mismatch: %w", ErrDamaged)
	}
	return nil
}

// survey reads all rows once.
type survey struct {
	*census
	about   *About
	members []state.Member
	digest  content             // what a restore keeps
	keys    map[string]struct{} // that exist
	leases  map[int64]bool
	newest  int64 // revision of the last version
}

func (s *Source) survey() error {
	a := &s.about
	s.leases = make(map[int64]bool)
	v := &survey{census: newCensus(), about: a, keys: make(map[string]struct{}), leases: s.leases}
	buckets, err := walk(s.file, s.layout, func(name []byte) { a.Hash = crc32.Update(a.Hash, castagnoli, name) }, v.row)
	if err != nil {
		return err
	}
	for _, name := range [][]byte{keyBucket, metaBucket, leaseBucket} {
		if !buckets[string(name)] {
			return fmt.Errorf("has no bucket %q: %w", name, ErrForeign)
		}
	}
	s.members = v.members
	a.Keys, a.Leases, a.Bytes = len(v.keys), len(v.leases), s.layout.size()
	if err := v.finish(); err != nil || !buckets[string(ownBucket)] {
		return err
	}
	return v.finishOwn()
}

func (v *survey) row(bucket, k, row []byte) error {
	v.about.Hash = crc32.Update(crc32.Update(v.about.Hash, castagnoli, k), castagnoli, row)
	v.add(bucket, k, row)
	switch string(bucket) {
	case string(membersBucket):
		v.about.Members++
		if m, err := decodeMember(k, row); err == nil { // a restore replaces these rows, so a bad one does not prevent it
			v.members = append(v.members, m)
		}
	case string(keyBucket):
		return expand(k, row, v.key)
	case string(leaseBucket):
		lease, err := decodeLease(k, row)
		if err != nil {
			return damaged(err)
		}
		v.leases[lease.ID] = true
		lease.Index = 0
		lease.Owner = ""
		v.digest.add(bucket, k, encodeLease(lease))
	case string(alarmBucket), string(authBucket), string(usersBucket), string(rolesBucket):
		v.digest.add(bucket, k, row)
	case string(clusterBucket):
		if isQuotas(k) {
			v.digest.add(bucket, k, row)
		}
	}
	return nil
}

// key checks that a row is a version that a store can have written.
func (v *survey) key(k, row []byte) error {
	rev, deleted, err := parseRevision(k)
	if err != nil {
		return damaged(err)
	}
	var got state.Fields
	valid := isBump(deleted, row) || decodeVersion(&got, k, row) == nil && got.Key != "" &&
		(deleted || got.Create >= 1 && got.Create <= got.Mod && got.Count >= 1)
	if !valid || rev.Main < 1 || rev.Sub > math.MaxInt32 {
		return damaged(fmt.Errorf("version at revision %v: %w", rev, errRow))
	}
	v.newest = rev.Main
	if deleted {
		delete(v.keys, got.Key)
	} else {
		v.keys[got.Key] = struct{}{}
	}
	v.digest.add(keyBucket, k, row)
	return nil
}

// isBump recognises the row that `etcdutl snapshot restore --bump-revision` leaves behind: a version of no key, which
// only says how far revisions have come.
func isBump(deleted bool, row []byte) bool { return !deleted && len(row) == 0 }

// finish makes sense of the rows about the file as a whole.
func (v *survey) finish() (err error) {
	a := v.about
	if a.Index, err = number(v.meta[string(indexKey)]); err != nil {
		return err
	}
	if a.Term, err = number(v.meta[string(termKey)]); err != nil {
		return err
	}
	a.Compact = -1
	for _, key := range [][]byte{scheduledKey, finishedKey} {
		if row := v.meta[string(key)]; row != nil {
			rev, _, err := parseRevision(row)
			if err != nil {
				return damaged(fmt.Errorf("%s: %w", key, err))
			}
			a.Compact = max(a.Compact, rev.Main)
		}
	}
	a.Revision = max(v.newest, a.Compact, 1)
	a.Origin, a.Digest = OriginEtcd, v.digest.sum+v.digest.rows
	a.Version = string(v.meta[string(storageVersionKey)])
	return nil
}

// finishOwn looks at our own bucket. etcd carries it along when it runs on a file of ours, and its rows are then stale:
// the applied index, which we write in the same transaction, is another.
func (v *survey) finishOwn() error {
	a := v.about
	ours, err := v.describe()
	if err != nil {
		return err
	}
	p := ours.position
	same := v.content // but for these two, that damage must not make our rows look stale
	for key, n := range map[string]uint64{string(indexKey): p.index, string(termKey): p.term} {
		if row := v.meta[key]; row != nil {
			same.remove(metaBucket, []byte(key), row)
			same.add(metaBucket, []byte(key), leaseKey(int64(n)))
		}
	}
	if p.content != same && (p.index != a.Index || p.term != a.Term) {
		return nil
	}
	if p.content != v.content {
		return fmt.Errorf("content differs from its checksum (%d rows of %d): %w", v.content.rows, p.content.rows, ErrDamaged)
	}
	a.Origin, a.Revision, a.Compact = OriginLatchkey, p.revision, p.compact
	a.ClusterID, a.MemberID = ours.identity.cluster, ours.identity.member
	return nil
}

// CheckVersion refuses a file whose storage version is not one that Import reads, with ErrVersion. It reads those of
// etcd 3.6 and 3.7, which are the same.
func (s *Source) CheckVersion() error {
	switch found := s.about.Version; {
	case found == "":
		return fmt.Errorf("read %s: %w: it has none, so etcd 3.5 or older wrote it, or 3.6 in its first seconds; upgrade that "+
			"cluster to 3.6 or 3.7 and take a new snapshot", s.path, ErrVersion)
	case strings.HasPrefix(found, "3.6."), strings.HasPrefix(found, "3.7."):
		return nil
	default:
		return fmt.Errorf("read %s: %w %q: this program reads 3.6 and 3.7", s.path, ErrVersion, found)
	}
}

func number(row []byte) (uint64, error) {
	switch len(row) {
	case 0:
		return 0, nil
	case 8:
		return binary.BigEndian.Uint64(row), nil
	}
	return 0, damaged(errRow)
}
