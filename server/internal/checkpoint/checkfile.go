package checkpoint

import "github.com/latchkey-go/latchkey/server/internal/disk"

// CheckFile returns an error that wraps disk.ErrGone if the store's path no longer leads to the file that it writes. Any
// other error says that this is not known. It does not wait for a Save or an Install.
func (s *Store) CheckFile() error {
	f, err := s.acquire()
	if err != nil {
		return err
	}
	defer func() { _ = s.release(f) }() // it closes only a file that the store has given up
	err = disk.CheckName(f.db.locked, s.path)
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.replacing {
		return nil
	}
	return err
}

// setReplacing records whether the present file loses its name to another. writing is held.
func (s *Store) setReplacing(replacing bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.file.replacing = replacing
}
