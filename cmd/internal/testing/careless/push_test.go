//go:build integration

package careless

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/recipes"
)

const receiverAddr = "receiver.invalid:80"

// response is a handler's error that chooses the receiver's response. Any other error is a 500.
type response struct {
	status     int
	retryAfter time.Duration
}

func (r response) Error() string { return http.StatusText(r.status) }

// receiver passes the requests of push delivery to h. A panic breaks the connection.
func receiver(p *process, h handler) http.HandlerFunc {
	return func(w http.ResponseWriter, req *http.Request) {
		value, err := io.ReadAll(req.Body)
		assert.NoError(p, err)
		header := map[string]string{"of": req.Header.Get("Latchkey-Header-Of")}
		err = h(req.Context(), &delivery{client: p.client, value: value, header: header})
		if err == nil {
			return
		}
		res, chosen := err.(response) //nolint:errorlint // the Unwrap of a typed nil panics
		if !chosen {
			res.status = http.StatusInternalServerError
		}
		if res.retryAfter > 0 {
			w.Header().Set("Retry-After", fmt.Sprint(res.retryAfter.Seconds()))
		}
		http.Error(w, fmt.Sprint(err), res.status)
	}
}

func commands(app *cmdutil.App) *cobra.Command {
	root := &cobra.Command{SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(recipes.Commands(app)...)
	return root
}

// pushWith runs a command with --url, and a receiver for it, over connections in memory.
func pushWith(timeoutFlag string, command ...string) func(context.Context, *process, handler) error {
	return func(ctx context.Context, p *process, h handler) error {
		listener := bufconn.Listen(4 << 10)
		server := &http.Server{Handler: receiver(p, h), ErrorLog: log.New(&p.log, "", 0)}
		served := make(chan error, 1)
		go func() { served <- server.Serve(listener) }()
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			if addr == receiverAddr {
				return listener.DialContext(ctx)
			}
			return p.member.Dial(ctx)
		}
		flags := []string{
			"--endpoints", "member.invalid:2379", "--url", "http://" + receiverAddr,
			"--attempts", strconv.Itoa(maxAttempts), timeoutFlag, p.timeout.String(),
		}
		root := commands(&cmdutil.App{Out: &p.log, ErrOut: &p.log, Dial: dial})
		root.SetArgs(slices.Concat(command, flags))
		err := errors.Join(root.ExecuteContext(ctx), server.Close())
		if ended := <-served; !errors.Is(ended, http.ErrServerClosed) {
			return errors.Join(err, ended)
		}
		return err
	}
}

// pushCommands returns the commands below c that have the flag --url.
func pushCommands(c *cobra.Command) (found []string) {
	for _, sub := range c.Commands() {
		if sub.Flags().Lookup("url") != nil {
			found = append(found, c.Name()+" "+sub.Name()+" --url")
		}
		found = append(found, pushCommands(sub)...)
	}
	return found
}

// timesOutInOneProcess has a worker whose receiver never responds. The healthy one joins meanwhile.
func timesOutInOneProcess(r *rig) {
	r.timeout = time.Second
	r.newProcess().start(func(ctx context.Context, _ *delivery) error {
		r.called("hung", 1)
		<-ctx.Done()
		return nil
	})
	r.send()
	r.await("the first call", func() bool { return r.called("hung", 0) > 0 })
	r.newProcess().start(r.checked(func(context.Context, *delivery, int) error { return nil }))
	r.verify(outcome{calls: 1})
}

// pausesTheWorker has a backlog without keys, and a receiver that refuses every request for 35 s.
func pausesTheWorker(refuse func() error, refusalsMax int) func(*rig) {
	return func(r *rig) {
		const backlog = 30
		for range backlog {
			_, err := r.driver.queue.Enqueue(r.Context(), nil)
			require.NoError(r, err)
			_, err = r.driver.topic.Publish(r.Context(), nil)
			require.NoError(r, err)
		}
		r.newProcess().start(func(context.Context, *delivery) error {
			if time.Since(r.began) < 35*time.Second {
				r.called("refused", 1)
				return refuse()
			}
			r.called("handled", 1)
			return nil
		})
		r.await("the end of the backlog", func() bool { return r.called("handled", 0) == backlog })
		require.LessOrEqual(r, r.called("refused", 0), refusalsMax)
		require.Contains(r, r.logged(), "this worker takes no")
	}
}

// hangsUpOnTwoJobs has a receiver that is healthy except for two values, which are alone for a while.
func hangsUpOnTwoJobs(r *rig) {
	add := func(value string) {
		_, err := r.driver.queue.Enqueue(r.Context(), []byte(value))
		require.NoError(r, err)
		_, err = r.driver.topic.Publish(r.Context(), []byte(value))
		require.NoError(r, err)
	}
	add("bad")
	add("bad")
	r.newProcess().start(func(_ context.Context, d *delivery) error {
		r.called(string(d.value), 1)
		if string(d.value) == "bad" {
			panic(http.ErrAbortHandler)
		}
		return nil
	})
	r.await("several probes", func() bool { return r.called("bad", 0) >= 8 })
	added := time.Now()
	add("good")
	r.await("the good value", func() bool { return r.called("good", 0) > 0 })
	require.Less(r, time.Since(added), 5*time.Second)
}

func alwaysHangsUp(r *rig) {
	r.expect(outcome{calls: maxAttempts, dead: 1}, func(context.Context, *delivery, int) error { panic(http.ErrAbortHandler) })
}

func alwaysResponds(res response, want outcome) func(*rig) {
	return func(r *rig) {
		r.expect(want, func(context.Context, *delivery, int) error { return res })
	}
}

// hangsUntil does not respond, and ignores the end of the request, before the given call.
func hangsUntil(call int, want outcome) func(*rig) {
	return func(r *rig) {
		r.timeout = time.Second
		r.expect(want, func(_ context.Context, _ *delivery, current int) error {
			if current < call {
				<-r.Context().Done()
			}
			return nil
		})
	}
}
