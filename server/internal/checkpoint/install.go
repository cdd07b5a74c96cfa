package checkpoint

import (
	"errors"
	"fmt"
	"path/filepath"

	bolt "go.etcd.io/bbolt"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// Install puts another member's checkpoint, received whole into the file temp, in the place of this one. temp must have
// passed CheckReceived. Install refuses a file that is not ahead of what is saved here (R37), and then nothing has changed but
// temp. The caller sees to it that nothing above the checkpoint's index was applied or is still to be saved. When
// Install returns nil the caller loads the machine again, and only then resets the log to Meta.
//
// The steps, and what is found on restart after a crash behind each:
//
//  1. temp is synced. Old file, old log: as if nothing had arrived. The caller removes temp.
//  2. This member's identity is written into temp, durably. As after 1.
//  3. temp is renamed over the file. Either name may be found, until step 4, and both files are whole: temp was synced
//     before. With the old one, as after 1. With the new one the log is as in 4.
//  4. The directory is synced. The new file is found, the log is still the old one and does not reach the new file's
//     index, or has it with the same term. Nothing of the log below the index is needed any more, so the caller resets
//     a log that ends below the index, as it would have done next. The other order, log first, could leave a log whose
//     beginning no checkpoint reaches.
func (s *Store) Install(temp string) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	if s.failed != nil {
		return s.failed
	}
	doing := func(err error) error { return fmt.Errorf("install checkpoint %s as %s: %w", temp, s.path, err) }
	if err := syncFile(s.files, temp); err != nil {
		return doing(err)
	}
	s.at("received")
	if err := parallelScanner(s.log).verifyPages(temp); err != nil { // time has passed since CheckReceived
		return doing(err)
	}
	var v verified
	db, err := openDB(temp, s.options, func(db *database) error { // it stays open through the rename
		return db.update(func(tx *bolt.Tx) (err error) {
			v, err = adoptReceived(tx, s.Meta())
			return err
		})
	})
	if err != nil {
		return doing(err)
	}
	s.at("adopted")
	replaced, err := s.replaceFile(temp, db, v.meta, v.position)
	if err != nil {
		return doing(errors.Join(err, db.Close()))
	}
	clear(s.runs) // a snapshot has none
	s.removals = nil
	_ = s.release(replaced) // nothing depends on the old file any more
	return nil
}

// replaceFile durably gives the store's path to temp, which is synced and open as db, and makes db the store's file. It
// returns the old file, which the caller releases. After an error the caller closes db. writing is held.
func (s *Store) replaceFile(temp string, db *database, meta Meta, pos position) (*file, error) {
	s.setReplacing(true)
	if err := s.files.Rename(temp, s.path); err != nil {
		s.setReplacing(false)
		return nil, err
	}
	s.at("renamed")
	if err := s.files.SyncDir(filepath.Dir(s.path)); err != nil {
		// Which file a restart finds is not known any more, so this member cannot continue with either.
		s.failed = fmt.Errorf("sync the directory of %s: %w", s.path, err)
		return nil, s.failed
	}
	s.at("synced")
	s.mu.Lock()
	defer s.mu.Unlock()
	replaced := s.file
	s.file = &file{db: db, refs: 1}
	s.meta = meta
	s.pos = pos
	return replaced, nil
}

// adoptReceived gives a received file the identity of the checkpoint that it replaces.
func adoptReceived(tx *bolt.Tx, old Meta) (verified, error) {
	v, err := readRows(tx)
	if err != nil {
		return v, err
	}
	if v.meta.Index <= old.Index {
		return v, fmt.Errorf("its index %d is not above this member's %d: %w", v.meta.Index, old.Index, ErrForeign)
	}
	v.meta.MemberID = old.MemberID
	v.identity.member = old.MemberID
	return v, tx.Bucket(ownBucket).Put(identityKey, v.identity.encode())
}

// CheckReceived returns an error unless temp is an intact checkpoint of this cluster at index. It changes nothing.
func (s *Store) CheckReceived(temp string, index uint64) error {
	v, err := parallelScanner(s.log).verify(temp)
	own := s.Meta().ClusterID
	switch {
	case err != nil:
		return err
	case v.meta.ClusterID != own:
		return fmt.Errorf("it belongs to cluster %x, this member to %x: %w", v.meta.ClusterID, own, ErrForeign)
	case v.meta.Index != index:
		return fmt.Errorf("its index is %d, not the announced %d: %w", v.meta.Index, index, ErrForeign)
	}
	return nil
}

func (s *Store) at(step string) {
	if s.step != nil {
		s.step(step)
	}
}

func syncFile(files disk.FS, path string) error {
	f, err := files.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
