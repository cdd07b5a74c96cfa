package datadir

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// converting is where a directory of etcdutl is while it is converted.
func (l layout) converting() string { return filepath.Join(l.root, "member.etcdutl") }

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, os.ErrNotExist)
}

// convertEtcdutlRestore turns a directory of `etcdutl snapshot restore` into a member's, and leaves any other alone. The
// original is renamed first and removed last, so a start after a crash at any point finishes the conversion.
func convertEtcdutlRestore(l layout, founders Founders, log *slog.Logger) error {
	if _, err := readEtcdutlWAL(l.member()); err == nil {
		if err := os.Rename(l.member(), l.converting()); err != nil {
			return err
		}
	}
	if !exists(l.converting()) {
		return nil
	}
	if !exists(l.member()) {
		made, err := importEtcdutlRestore(l, founders)
		if err != nil {
			err = errors.Join(err, os.Rename(l.converting(), l.member()))
			return fmt.Errorf("convert the directory restored by etcdutl: %w", err)
		}
		log.Info("converted the directory restored by etcdutl", "keys", made.Snapshot.Keys, "revision", made.Revision,
			"detached-keys", made.Detached)
	}
	return removeDurably(disk.OS(), l.converting())
}

func importEtcdutlRestore(l layout, founders Founders) (Restored, error) {
	cluster, err := readEtcdutlWAL(l.converting())
	if err != nil {
		return Restored{}, err
	}
	var initial []string
	for _, m := range cluster.Members {
		for _, u := range m.PeerURLs {
			initial = append(initial, m.Name+"="+u)
		}
	}
	member := Founder{
		Name: cluster.Self.Name, PeerURLs: cluster.Self.PeerURLs,
		InitialCluster: strings.Join(initial, ","), Token: strconv.FormatUint(cluster.ClusterID, 16), // which stands for etcdutl's token
	}
	// No Bump: etcdutl has made the one that was asked for.
	return Restore(RestoreConfig{
		Snapshot: filepath.Join(l.converting(), "snap", "db"), Path: l.root, Member: member, Founders: founders, claimed: true,
	})
}

// explainEtcdDir replaces the error of opening a directory of etcd by one that says how to move.
func explainEtcdDir(l layout, err error) error {
	if !isEtcdDatabase(l.db()) {
		return err
	}
	return fmt.Errorf("%w: etcd has run on %s; take a snapshot of etcd and run `latchkey snapshot restore` with another data-dir",
		ErrForeignDataDir, l.root)
}

func isEtcdDatabase(path string) bool {
	about, err := ReadSnapshot(path, false)
	return err == nil && about.Origin == checkpoint.OriginEtcd
}

// HasMember reports whether dir holds a member, of Latchkey or of etcd.
func HasMember(dir string) bool { return exists(layout{root: dir}.member()) }

// IsUsable reports whether the member in dir is Latchkey's or can be converted, unlike one on which etcd has run.
func IsUsable(dir string) bool {
	l := layout{root: dir}
	_, err := readEtcdutlWAL(l.member())
	return err == nil || exists(l.lock())
}
