package datadir

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// recoverOrSeed recovers the member in the directory. If there is none, or one that falls back to Empty, it first stores
// the seed that c.Bootstrap returns.
func (d *Dir) recoverOrSeed(c Config, rec *Recovered) error {
	l := d.layout
	var known []state.Member
	if exists(l.member()) {
		if err := d.recover(c, rec); err != nil {
			return withDoctorHint(l, explainEtcdDir(l, directoryError(err)))
		}
		stored := l.inspect(rec)
		if !stored.FallsBack(c.ListsPeers) {
			return nil
		}
		if !stored.Founder {
			known = slices.DeleteFunc(rec.Machine.Members(), func(m state.Member) bool { return m.ID == d.Identity.MemberID })
		}
		err := d.closeFiles()
		d.WAL = nil
		d.Checkpoint = nil
		if err != nil {
			return err
		}
		if err := discardMember(l); err != nil {
			return err
		}
	}
	seed, err := c.Bootstrap(known)
	if err != nil {
		return err
	}
	if err := l.checkFounding(seed); err != nil {
		return err
	}
	if err := storeSeed(l, seed); err != nil {
		return err
	}
	return d.recover(c, rec)
}

func (l layout) inspect(rec *Recovered) identity.Stored {
	return identity.Inspect(rec.Log, rec.Machine, exists(l.lostMarker()))
}

// storeSeed creates the directory of a member without keys.
func storeSeed(l layout, seed Seed) error {
	create := func(path string, m checkpoint.Meta) error { return checkpoint.Create(path, m, seed.Members) }
	return makeMember(l, l.staging(), seed, create)
}

// discardMember makes the directory Empty. The rename comes first, so a crash leaves no part of a member.
func discardMember(l layout) error {
	err := os.RemoveAll(l.staging())
	if err == nil {
		err = os.Rename(l.member(), l.staging())
	}
	if err == nil {
		err = errors.Join(disk.OS().SyncDir(l.dir()), os.RemoveAll(l.staging()))
	}
	if err != nil {
		return fmt.Errorf("discard the directory of a member that has never run: %w", err)
	}
	return nil
}

// FallBack is Close for a member that has taken no part in raft. It discards a disposable seed, and stores next in its
// place unless that is nil.
func (d *Dir) FallBack(next *Seed) error {
	err := d.closeFiles()
	if err == nil && d.disposable {
		err = discardMember(d.layout)
		if err == nil && next != nil {
			err = storeSeed(d.layout, *next)
		}
	}
	return errors.Join(err, d.lock.Close())
}

// discardIfDisposable discards the member in a locked directory if it has no vote, entry or key. It changes nothing in
// any other, and keeps one that it cannot read.
func discardIfDisposable(l layout) error {
	e, err := checkpoint.Examine(l.db())
	if err != nil || e.Index > identity.BootIndex || e.Revision > 1 {
		return nil
	}
	d := &Dir{layout: l}
	rec := new(Recovered)
	err = d.recover(Config{Logger: slog.New(slog.DiscardHandler)}, rec)
	if errors.Join(err, d.closeFiles()) != nil || !l.inspect(rec).Disposable() {
		return nil
	}
	return discardMember(l)
}
