//go:build unix

package server_test

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

const firstSegment = "member/wal/0000000000000001.wal"

// replaceByCopy moves a file or directory away, and puts a copy in its place.
func replaceByCopy(path string) error {
	moved := path + ".moved"
	if err := os.Rename(path, moved); err != nil {
		return err
	}
	content, err := os.ReadFile(moved)
	if err != nil {
		return os.CopyFS(path, os.DirFS(moved))
	}
	return os.WriteFile(path, content, 0o600)
}

func replaceByEmptyFile(path string) error {
	if err := os.RemoveAll(path); err != nil {
		return err
	}
	return os.WriteFile(path, nil, 0o600)
}

// Guarantee of server: Deleted files.
func TestMemberStopsWhenItsFilesAreGone(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		change      func(path string) error
		path, named string
	}{
		"the directory is deleted":   {os.RemoveAll, "", "member/wal"},
		"the directory is replaced":  {replaceByCopy, "", firstSegment},
		"member is deleted":          {os.RemoveAll, "member", "member/wal"},
		"member becomes a file":      {replaceByEmptyFile, "member", "member/wal"},
		"the WAL is deleted":         {os.RemoveAll, "member/wal", "member/wal"},
		"the segment is deleted":     {os.Remove, firstSegment, firstSegment},
		"the segment is replaced":    {replaceByCopy, firstSegment, firstSegment},
		"the checkpoint is deleted":  {os.Remove, "member/snap/db", "member/snap/db"},
		"the checkpoint is replaced": {replaceByCopy, "member/snap/db", "member/snap/db"},
		"the identity is deleted":    {os.Remove, "member/identity", "member/identity"},
		"the identity is emptied":    {replaceByEmptyFile, "member/identity", "member/identity"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := servertest.One(t)
				dir := c.Config(0).DataDir
				require.NoError(t, tt.change(filepath.Join(dir, tt.path)))
				changed := time.Now()
				requireEnds(t, c.Member(0), server.ErrDataLost)
				require.Less(t, time.Since(changed), 2*time.Second)
				require.ErrorContains(t, c.Member(0).Err(), filepath.Join(dir, tt.named)+" was deleted, moved or replaced")
				require.ErrorContains(t, c.Member(0).Err(), "latchkey member replace")
			})
		})
	}
}

// A supervisor starts a member again as soon as it has stopped.
//
// Guarantee of server: Deleted files.
func TestMemberThatLostItsFilesFoundsNoEmptyCluster(t *testing.T) {
	t.Parallel()
	for name, deleted := range map[string]string{"the directory": "", "member": "member"} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := servertest.One(t)
				dir := c.Config(0).DataDir
				require.NoError(t, os.RemoveAll(filepath.Join(dir, deleted)))
				requireEnds(t, c.Member(0), server.ErrDataLost)
				for range 2 {
					_, err := c.Start(0)
					require.ErrorIs(t, err, server.ErrDataLost)
					require.ErrorContains(t, err, "delete "+filesLostMarker(c, 0))
				}
				require.Contains(t, server.Examine(dir).Advice, filesLostMarker(c, 0))

				require.NoError(t, os.Remove(filesLostMarker(c, 0)))
				c.Restart(0)
			})
		})
	}
}

func filesLostMarker(c *servertest.Cluster, i int) string {
	return filepath.Join(c.Config(i).DataDir, "FILES-LOST")
}

func TestMemberThatLostItsFilesRecovers(t *testing.T) {
	t.Parallel()
	for name, repair := range map[string]func(t *testing.T, c *servertest.Cluster, moved string){
		"with its files": func(t *testing.T, c *servertest.Cluster, moved string) {
			require.NoError(t, os.Rename(moved, filepath.Join(c.Config(2).DataDir, "member")))
			c.Restart(2)
		},
		"as a new member": func(t *testing.T, c *servertest.Cluster, _ string) {
			id := c.Member(2).ID()
			c.Kill(2)
			_, err := c.Member(c.Leader()).Client().RemoveMember(testContext(t), id)
			require.NoError(t, err)
			addAt(t, c, 2, 0)
			catchUp(t, c)
			c.Restart(2)
		},
		"from a snapshot": func(t *testing.T, c *servertest.Cluster, _ string) {
			c.Kill(2)
			snapshot := backUp(t, c)
			restoreMember(t, c.Config(0), snapshot)
			restoreMember(t, c.Config(1), snapshot)
			cfg := c.Config(2)
			_, err := server.Restore(server.RestoreConfig{Snapshot: snapshot, Name: cfg.Name, DataDir: cfg.DataDir, InitialCluster: cfg.InitialCluster})
			require.NoError(t, err)
			startTogether(t, c, 0, 1, 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				server.PassRevisionEpoch(t)
				c := servertest.Three(t, loose)
				putOn(t, c.Member(0), "kept")
				moved := filepath.Join(t.TempDir(), "member")
				require.NoError(t, os.Rename(filepath.Join(c.Config(2).DataDir, "member"), moved))
				requireEnds(t, c.Member(2), server.ErrDataLost)
				require.FileExists(t, filesLostMarker(c, 2))

				repair(t, c, moved)
				r, err := dial(t, c.Endpoints()[2]).Range(testContext(t), &pb.RangeRequest{Key: []byte("kept"), Serializable: true})
				require.NoError(t, err)
				require.Len(t, r.Kvs, 1)
				require.NoFileExists(t, filesLostMarker(c, 2))
			})
		})
	}
}

func TestMemberKeepsItsDirectoryWhenTheProgramChangesItsOwn(t *testing.T) {
	top := t.TempDir()
	work := filepath.Join(top, "disk", "work")
	require.NoError(t, os.MkdirAll(work, 0o700))
	require.NoError(t, os.Symlink(work, filepath.Join(top, "link")))
	t.Chdir(filepath.Join(top, "link"))
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t)
		c.Stop(0)
		c.Config(0).DataDir = "../data"
		c.Restart(0)
		require.DirExists(t, filepath.Join(top, "disk", "data", "member"))

		t.Chdir(t.TempDir())
		server.Elapse(t, 3*time.Second)
		require.NoError(t, c.Member(0).Err())
		putOn(t, c.Member(0), "k")
	})
}

func TestMemberStartsAgainOnceItsLinkedWALIsBack(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t)
		c.Stop(0)
		link := filepath.Join(c.Config(0).DataDir, "member", "wal")
		separate := filepath.Join(t.TempDir(), "wal")
		require.NoError(t, os.Rename(link, separate))
		require.NoError(t, os.Symlink(separate, link))
		c.Restart(0)
		server.Elapse(t, 3*time.Second)
		putOn(t, c.Member(0), "kept")

		require.NoError(t, os.Rename(separate, separate+".moved"))
		requireEnds(t, c.Member(0), server.ErrDataLost)
		require.NoError(t, os.Rename(separate+".moved", separate))
		c.Restart(0)
		_, err := c.Member(0).Client().GetOne(testContext(t), "kept")
		require.NoError(t, err)
	})
}

func TestLeaderWithoutItsCheckpointGivesWay(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.Three(t)
		leader := c.Leader()
		require.NoError(t, os.Remove(filepath.Join(c.Config(leader).DataDir, "member", "snap", "db")))
		requireEnds(t, c.Member(leader), server.ErrDataLost)
		c.Kill(leader)
		putOn(t, c.Member(c.Leader()), "k")
	})
}

// The WAL's next segment cannot be created, which ends the member before the next check.
func TestBusyMemberNamesItsDeletedFiles(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t)
		require.NoError(t, os.RemoveAll(c.Config(0).DataDir))
		_, err := dial(t, c.Endpoints()[0]).Put(testContext(t), put("k", string(make([]byte, 1<<20))))
		require.Error(t, err)
		requireEnds(t, c.Member(0), server.ErrDataLost)
	})
}

// Guarantee of server: Deleted files.
func TestMemberOutlivesAFailedCheckOfItsFiles(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t)
		c.Stop(0)
		var exhausted atomic.Bool
		server.FailListings(c.Config(0), func() error {
			if exhausted.Load() {
				return syscall.EMFILE
			}
			return nil
		})
		warned := expectLog(t, c, 0, "cannot check that the member's files still exist")
		c.Restart(0)
		exhausted.Store(true)
		warned()
		server.Elapse(t, 3*time.Second)
		putOn(t, c.Member(0), "k")
	})
}
