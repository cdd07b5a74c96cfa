package cli

import (
	"bytes"
	"context"
	"net"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// longWork is how long a member with a large store takes to go through it.
const longWork = 2 * time.Minute

// longCommands are those for which a member goes through its store. FILE stands for a new file.
var longCommands = []string{"endpoint hashkv", "defrag", "compact 1 --physical", "snapshot save FILE"}

// beforeCalls has a member call f before each RPC, with the last part of its name.
// If the RPC's context ends meanwhile, the member does not serve it: the response would race with the caller's timeout.
func beforeCalls(f func(ctx context.Context, method string)) servertest.Option {
	return func(c *server.Config) {
		c.Extensions.UnaryInterceptors = append(c.Extensions.UnaryInterceptors,
			func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
				f(ctx, path.Base(info.FullMethod))
				if err := ctx.Err(); err != nil {
					return nil, err
				}
				return next(ctx, req)
			})
		c.Extensions.StreamInterceptors = append(c.Extensions.StreamInterceptors,
			func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
				f(s.Context(), path.Base(info.FullMethod))
				if err := s.Context().Err(); err != nil {
					return err
				}
				return next(srv, s)
			})
	}
}

// largeStore delays the calls whose time grows with the store.
func largeStore() servertest.Option { return slowCalls("HashKV", "Defragment", "Compact", "Snapshot") }

func slowCalls(slow ...string) servertest.Option {
	return beforeCalls(func(ctx context.Context, method string) {
		if slices.Contains(slow, method) {
			backoff.Sleep(ctx, longWork)
		}
	})
}

func eachLongCommand(t *testing.T, test func(t *testing.T, cluster *servertest.Cluster, sh *shell, args []string)) {
	t.Parallel()
	for _, line := range longCommands {
		t.Run(line, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				cluster := servertest.One(t, largeStore())
				args := strings.Fields(line)
				if i := slices.Index(args, "FILE"); i >= 0 {
					args[i] = filepath.Join(t.TempDir(), "backup.db")
				}
				test(t, cluster, &shell{t, cluster.Endpoints()[0]}, args)
			})
		})
	}
}

func TestLongCommandsOutlastTheDefaultTimeout(t *testing.T) {
	eachLongCommand(t, func(t *testing.T, _ *servertest.Cluster, sh *shell, args []string) {
		began := time.Now()
		sh.must("", args...)
		require.GreaterOrEqual(t, time.Since(began), longWork)
	})
}

func TestMembersHashAtTheSameTime(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		endpoints := servertest.Three(t, largeStore()).Endpoints()
		sh := &shell{t, strings.Join(endpoints, ",")}
		began := time.Now()
		require.Regexp(t, strings.Join(endpoints, ", .*\n"), sh.must("", "endpoint", "hashkv"))
		require.Less(t, time.Since(began), 2*longWork)
	})
}

// slowStream takes a pause before each message.
type slowStream struct {
	grpc.ServerStream
	pause func(sent int) time.Duration
	sent  int
}

func (s *slowStream) SendMsg(m any) error {
	if !backoff.Sleep(s.Context(), s.pause(s.sent)) {
		return s.Context().Err()
	}
	s.sent++
	return s.ServerStream.SendMsg(m)
}

func slowSnapshots(pause func(sent int) time.Duration) servertest.Option {
	return func(c *server.Config) {
		c.Extensions.StreamInterceptors = append(c.Extensions.StreamInterceptors,
			func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
				if path.Base(info.FullMethod) == "Snapshot" {
					s = &slowStream{ServerStream: s, pause: pause}
				}
				return next(srv, s)
			})
	}
}

func TestSnapshotThatStopsArrivingFails(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		stalls := slowSnapshots(func(sent int) time.Duration { return time.Duration(sent) * time.Hour })
		sh := &shell{t, servertest.One(t, stalls).Endpoints()[0]}
		code, _, errOut := sh.run("", "snapshot", "save", "-")
		require.Equal(t, cmdutil.ExitError, code)
		require.Contains(t, errOut, "the member has stopped sending")
	})
}

// The response to a health check can wait behind the snapshot's data.
func TestSnapshotThatArrivesNeedsNoHealthCheck(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		steady := slowSnapshots(func(int) time.Duration { return 300 * time.Millisecond })
		sh := &shell{t, servertest.One(t, steady, slowCalls("Check")).Endpoints()[0]}
		sh.must(strings.Repeat("v", 1<<20), "put", "k", "-")
		sh.must("", "snapshot", "save", "-")
	})
}

// etcd responds to nothing but health checks while it defragments.
func TestDefragOfAMemberThatServesNothingMeanwhile(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		var busy atomic.Bool
		likeEtcd := beforeCalls(func(ctx context.Context, method string) {
			if method == "Defragment" {
				busy.Store(true)
				defer busy.Store(false)
			}
			if busy.Load() && method != "Check" {
				backoff.Sleep(ctx, longWork)
			}
		})
		sh := &shell{t, servertest.One(t, likeEtcd).Endpoints()[0]}
		sh.must("", "defrag", "--timeout=1h")
		sh.must("", "defrag", "--timeout=0")
	})
}

// A proxy responds to health checks for a member that hangs, and so does an etcd member that waits for a login's entry.
func TestLongCommandsEndIfOnlyHealthChecksPass(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := &shell{t, servertest.One(t, largeStore(), slowCalls("Status")).Endpoints()[0]}
		for _, line := range longCommands {
			began := time.Now()
			code, _, _ := sh.run("", strings.Fields(strings.Replace(line, "FILE", "-", 1))...)
			require.NotEqual(t, cmdutil.ExitOK, code, line)
			require.WithinDuration(t, began, time.Now(), 6*time.Second, line)
		}
	})
}

func TestLongCommandsKeepAGivenTimeout(t *testing.T) {
	eachLongCommand(t, func(t *testing.T, _ *servertest.Cluster, sh *shell, args []string) {
		began := time.Now()
		code, _, errOut := sh.run("", append(args, "--timeout=40s")...)
		require.NotEqual(t, cmdutil.ExitOK, code)
		require.Regexp(t, "deadline exceeded|stopped sending", errOut)
		require.WithinDuration(t, began.Add(40*time.Second), time.Now(), time.Second)
	})
}

func TestLongCommandsEndWithTheirMember(t *testing.T) {
	eachLongCommand(t, func(t *testing.T, cluster *servertest.Cluster, sh *shell, args []string) {
		end := time.Now().Add(longWork / 2)
		time.AfterFunc(longWork/2, cluster.Member(0).Kill)
		for range 2 { // the second finds no member
			code, _, errOut := sh.run("", args...)
			t.Log(errOut)
			require.NotEqual(t, cmdutil.ExitOK, code)
			require.Contains(t, errOut, "unavailable")
			require.WithinDuration(t, end, time.Now(), 6*time.Second)
		}
	})
}

// hangingConn delivers nothing from a time on.
type hangingConn struct {
	net.Conn
	from time.Time
}

func (c hangingConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil || time.Now().Before(c.from) {
			return n, err
		}
	}
}

func TestLongCommandsEndWhenTheirMemberHangs(t *testing.T) {
	eachLongCommand(t, func(t *testing.T, _ *servertest.Cluster, sh *shell, args []string) {
		from := time.Now().Add(longWork / 2)
		for _, want := range []string{"the member is not responding", "unavailable"} { // the second finds it hung
			var out bytes.Buffer
			a := sh.app(strings.NewReader(""), &out, &out)
			a.Dial = func(ctx context.Context, endpoint string) (net.Conn, error) {
				conn, err := dialInMemory(ctx, endpoint)
				return hangingConn{conn, from}, err
			}
			require.NotEqual(t, cmdutil.ExitOK, run(t.Context(), a, args))
			t.Log(out.String())
			require.Contains(t, out.String(), want)
			require.WithinDuration(t, from, time.Now(), 12*time.Second)
		}
	})
}
