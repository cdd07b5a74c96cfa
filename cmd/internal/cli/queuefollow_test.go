package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// queueShell runs the commands of the queue "mail", and plays its worker.
type queueShell struct {
	*shell
	mail *queue.Queue[[]byte]
}

func newQueueShell(t *testing.T) queueShell {
	cluster := servertest.One(t)
	q, err := queue.Open[[]byte](t.Context(), cluster.Client(), "mail", queue.WithCodec(client.Raw()), queue.WithShards(1))
	require.NoError(t, err)
	return queueShell{&shell{t, strings.Join(cluster.Endpoints(), ",")}, q}
}

// onMail turns "get ID" into the arguments of "latchkey queue get mail ID".
func onMail(line string) []string {
	words := strings.Fields(line)
	return append([]string{"queue", words[0], "mail"}, words[1:]...)
}

func (sh queueShell) do(line string) string {
	sh.t.Helper()
	return strings.TrimSuffix(sh.must("", onMail(line)...), "\n")
}

// handle runs one job.
func (sh queueShell) handle(handler func(*queue.Delivery[[]byte]) error) {
	sh.t.Helper()
	ctx, cancel := context.WithTimeout(sh.t.Context(), time.Minute)
	defer cancel()
	for job, err := range sh.mail.Jobs(ctx) {
		require.NoError(sh.t, err)
		require.NoError(sh.t, job.Finish(ctx, handler(job)))
		return
	}
	require.FailNow(sh.t, "no job")
}

// pushDead pushes a job and makes it a dead letter.
func (sh queueShell) pushDead(args, cause string) string {
	id := sh.do("push " + args)
	sh.handle(func(*queue.Delivery[[]byte]) error { return queue.Discard(errors.New(cause)) })
	return id
}

func TestQueueKeep(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newQueueShell(t)
		require.Equal(t, "off", sh.do("keep"))
		require.NotContains(t, sh.do("stats"), "keep")
		for _, step := range [][2]string{
			{"--jobs=50", "age 24h0m0s\njobs 50"},
			{"--age=2d", "age 48h0m0s\njobs 50"},
			{"--jobs=7", "age 48h0m0s\njobs 7"},
			{"--age=0 --jobs=0", "off"},
			{"--age=90.5s", "age 1m30s\njobs 10000"},
		} {
			require.Equal(t, step[1], sh.do("keep "+step[0]))
			require.Equal(t, step[1], sh.do("keep"))
		}
		sh.do("cancel " + sh.do("push a"))
		for _, flags := range []string{"--age=0", "--jobs=0", "--age=1h --jobs=0"} {
			require.Contains(t, sh.fails(cmdutil.ExitUsage, onMail("keep "+flags)...), "--age=0 --jobs=0 turns the record off")
		}
		require.Contains(t, sh.fails(cmdutil.ExitError, onMail("keep --age=1ms")...), "1s")
		require.Contains(t, sh.do("stats"), "\nworkers 0\nfinished 1\nkeep-age 1m30s\nkeep-jobs 10000")
		require.Contains(t, sh.do("stats -wjson"), `"finished":1,"keep":{"age_seconds":90,"jobs":10000}`)
	})
}

func TestFinishedJobsAreShownButNotChanged(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newQueueShell(t)
		sh.do("keep --age=1h")
		done := sh.do("push a")
		sh.handle(func(job *queue.Delivery[[]byte]) error { return job.SetResult(7) })
		sh.do("push b --unique=k --delay=1h")
		waiting := sh.do("push c --unique=k --replace --delay=1h --group=g")

		require.Regexp(t, "^"+done+`\tdone\ta\tended=\S+Z\tresult=7$`, sh.do("get "+queue.ID(done).Short()))
		for _, line := range []string{"list", "get --unique=k"} {
			require.Regexp(t, "^"+waiting+`\t\w+\tc\tdue=2027-01-01T01:\S+Z\tgroup=g\tunique=k$`, sh.do(line))
		}
		require.Equal(t, "2", sh.do("list --state=finished --count"))
		require.Equal(t, "b", sh.jobs(onMail("list --state=Replaced")...)[0].Job)
		for _, name := range []string{"done", "succeeded"} {
			require.Equal(t, sh.do("get "+done), sh.do("list --state="+name))
		}

		for _, command := range []string{"cancel", "bury", "reschedule"} {
			refusal := sh.fails(cmdutil.ExitError, onMail(command+" "+waiting+" "+done)...)
			require.Contains(t, refusal, "not in the queue: its state is done")
		}
		require.Contains(t, sh.fails(cmdutil.ExitError, onMail("redrive "+done)...), "not a dead letter")
		require.Equal(t, "1", sh.do("list --count"))
		require.Contains(t, sh.fails(cmdutil.ExitError, onMail("get --unique=other")...), "not in the queue")

		require.Equal(t, "2", sh.do("purge --state=finished"))
		require.Empty(t, sh.do("list --state=finished"))
		require.Equal(t, "1", sh.do("list --count"))
	})
}

func TestSelectorsSelectTheSameJobsInEveryCommand(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newQueueShell(t)
		sh.pushDead("old", "status 503")
		bubble.Sleep(2 * time.Minute)
		grouped := sh.pushDead("grouped --group=0", "status 503")
		sh.pushDead("fraud", "fraud")
		for flags, want := range map[string]int{
			"": 3, "--error=503": 2, "--group=0": 1, "--since=1m": 2, "--until=1m": 1, "--error=503 --since=1m": 1, "--error=404": 0,
			"--until=2027-01-01T00:01:00Z": 1,
		} {
			require.Len(t, sh.jobs(onMail("dead "+flags)...), want, flags)
			for _, command := range []string{"dead", "redrive", "list --state=dead", "purge --state=dead"} {
				require.Equal(t, fmt.Sprint(want), sh.do(command+" --count "+flags), "%s %s", command, flags)
			}
		}
		require.JSONEq(t, `{"count":1}`, sh.do("redrive --count -wjson "+grouped))
		require.Equal(t, "0", sh.do("redrive --error=404"))
		require.Equal(t, "1", sh.do("redrive --error=503 --since=1m"))
		require.Equal(t, grouped, sh.jobs(onMail("list")...)[0].ID)
		require.Equal(t, "1", sh.do("purge --state=dead --until=1m"))
		require.Equal(t, "fraud", sh.jobs(onMail("dead")...)[0].Job)
		require.Equal(t, "1", sh.do("redrive --all"))
	})
}

func TestPurgeCountsWhatItWouldDelete(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newQueueShell(t)
		sh.do("push running")
		sh.do("push waiting --delay=1h")
		sh.handle(func(*queue.Delivery[[]byte]) error {
			require.Equal(t, "2", sh.do("list --count"))
			for _, line := range []string{"purge --count", "purge --count --state=running", "purge"} {
				require.Equal(t, "1", sh.do(line), line)
			}
			return nil
		})
	})
}

func TestWatchPrintsALineForEachChange(t *testing.T) {
	t.Parallel()
	for _, output := range cmdutil.Outputs {
		t.Run(output, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				sh := newQueueShell(t)
				sh.do("keep --age=1h")
				id := sh.do("push a --unique=k")
				lines, stop := sh.begin(onMail("get --unique=k --watch --output=" + output)...)
				expect := func(simple, inJSON string) {
					require.True(t, lines.Scan())
					require.Contains(t, lines.Text(), id)
					require.Equal(t, output == "json", json.Valid(lines.Bytes()))
					if output == "json" {
						require.Regexp(t, inJSON, lines.Text())
					} else {
						require.Regexp(t, simple, lines.Text())
					}
				}
				expect("ready", "ready")
				sh.handle(func(job *queue.Delivery[[]byte]) error {
					expect("running", "running")
					require.NoError(t, job.SetProgress(50))
					expect(`progress=50$`, `"progress":50`)
					return queue.Retry(errors.New("no paper\nstack"), 10*time.Second)
				})
				expect(`delayed.*failed=1\terror=no paper$`, `"delayed".*"attempts":1.*"history"`)
				sh.do("cancel " + id)
				expect(`canceled.*ended=`, `"canceled".*"ended"`)
				require.Contains(t, readUntil(t, lines, "has not succeeded"), "canceled")
				require.Equal(t, cmdutil.ExitJobFailed, stop())
			})
		})
	}
}

func TestWatchExitsWithTheOutcome(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newQueueShell(t)
		code, out, _ := sh.run("", onMail("get --watch "+sh.pushDead("a", "fraud"))...)
		require.Equal(t, cmdutil.ExitJobFailed, code)
		require.Contains(t, out, "fraud")

		succeed := func(*queue.Delivery[[]byte]) error { return nil }
		lines, stop := sh.begin(onMail("get --watch " + sh.do("push b"))...)
		readUntil(t, lines, "ready")
		sh.handle(succeed)
		readUntil(t, lines, "its outcome is not kept")
		require.Equal(t, cmdutil.ExitError, stop())

		sh.do("keep --age=1h")
		id := sh.do("push c")
		sh.handle(succeed)
		require.Contains(t, sh.do("get --watch "+id), "\tdone\t")
	})
}
