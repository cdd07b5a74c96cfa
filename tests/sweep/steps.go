package sweep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

const (
	// callLimit is the deadline of a call, and how long a trial waits for work in the background. It outlasts a session
	// that is no longer renewed.
	callLimit = 30 * time.Second
	// stallLimit is the deadline that a fault lets pass.
	stallLimit = 3 * time.Second
	// fullTime is how long the store stays full under a call that waits for space.
	fullTime = 2 * time.Second
	// settleTime is how long a verdict must stand.
	settleTime = 600 * time.Millisecond
	trialLimit = 10 * callLimit

	neighborValue = "busy neighbor"
)

var polls = backoff.Policy{Min: 10 * time.Millisecond, Max: 2 * time.Second}

// run takes the steps of the package comment.
func (t *Trial) run() {
	fault := t.wire.fault
	t.Other = t.NewClient()
	t.Client = t.Connect(func(cfg *client.Config) {
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainUnaryInterceptor(t.checkWrite, t.wire.intercept))
		if fault.delivery == servedRefused {
			cfg.Dialer = throughRefuser(cfg.Dialer)
		}
	})
	if fault.change == busyNeighbors {
		t.writeNeighbors(Op{})
	}
	op := t.row.Setup(t)
	t.RestorePoint()
	require.Zero(t, op.Effects(), "effects before the call")

	byFault, err := t.call(op)
	requests := t.wire.end()
	t.callFailed = err != nil
	if fault.replacesCluster() && !t.Destroyed() { // the call has ended before its fault
		t.judge(op, err, 0)
		return
	}
	require.LessOrEqual(t, requests, maxRequests, "requests of the call")
	if fault.demandsSuccess(op) {
		require.NoError(t, err, "the call must succeed")
	}
	switch {
	case err != nil && t.secondAct:
		err = t.repeatAtOnce(op, err)
	case err != nil && fault.stalls():
		err = t.repeat(op, err)
	}
	t.wire.setSlow(false)
	t.judge(op, err, byFault)
	t.checkAfterwards(op)
}

// call runs the operation and makes the fault's change. byFault is what that change has added to the count of effects.
func (t *Trial) call(op Op) (byFault int, err error) {
	limit := callLimit
	if t.wire.fault.stalls() {
		limit = stallLimit
	}
	ctx, cancel := context.WithTimeout(t.Ctx, limit)
	t.Cleanup(cancel) // not earlier: what the call returns may live as long as its context
	during, returned := context.WithCancel(ctx)
	defer returned()
	t.wire.begin(during)
	result := make(chan error, 1)
	t.Go(func() {
		err := errors.New("sweep: the call has failed an assertion")
		defer func() { result <- err }()
		err = op.Call(ctx)
	})
	defer t.wire.setFull(false)
	var space <-chan time.Time
	for overdue := time.After(limit + callLimit); ; {
		select {
		case done := <-t.wire.struck:
			t.wire.setSlow(t.secondAct)
			byFault += t.change(op, cancel, done)
			space = time.After(fullTime)
		case <-space:
			t.wire.setFull(false)
		case err := <-result:
			if t.giveUpTimer != nil {
				t.giveUpTimer.Stop()
			}
			return byFault, err
		case <-overdue:
			require.Fail(t, "the call does not return after its deadline")
		}
	}
}

// change makes the fault's change, closes done, and returns what the change has added to the count of effects.
func (t *Trial) change(op Op, giveUp func(), done chan<- struct{}) int {
	defer close(done)
	fault := t.wire.fault
	switch {
	case fault.change == otherWriter && op.Interfere != nil:
		op.Interfere()
	case fault.change == storeFull:
		t.wire.setFull(true)
	case fault.change == busyNeighbors:
		t.writeNeighbors(op)
	case fault.change == callerLeaves:
		giveUp()
	case fault.change == callerLeavesSoon:
		t.giveUpTimer = time.AfterFunc(slowTime/2, giveUp)
	case fault.destroys():
		before := op.Effects()
		t.destroyed.Store(true)
		t.destroy(op)
		return op.Effects() - before
	}
	return 0
}

func (t *Trial) destroy(op Op) {
	switch fault := t.wire.fault; {
	case fault.replacesCluster():
		t.atFault()
		<-t.round.replaced
		require.NoError(t, t.eventually(func() error {
			_, err := t.Other.Get(t.Ctx, Name)
			return err
		}))
	case fault.change == sessionLost:
		for _, id := range t.wire.granted() {
			if err := t.Other.Revoke(t.Ctx, id); !errors.Is(err, client.ErrLeaseNotFound) {
				require.NoError(t, err)
			}
		}
	case op.Recreate != nil:
		op.Recreate()
	default:
		t.DeleteAll()
	}
}

// repeat judges a call whose deadline has passed, and repeats it if the documentation allows that. It returns the
// error that stands for both.
func (t *Trial) repeat(op Op, first error) error {
	again := op.Repeat
	if errors.Is(first, client.ErrUncertain) {
		if again == nil {
			return first
		}
	} else {
		t.judge(op, first, 0)
	}
	if again == nil {
		again = op.Call
	}
	ctx, cancel := context.WithTimeout(t.Ctx, callLimit)
	t.Cleanup(cancel)
	require.NoError(t, again(ctx), "the repeated call, after: %v", first)
	return nil
}

// judge waits until the count of effects agrees with err, and checks that it stays so.
func (t *Trial) judge(op Op, err error, byFault int) {
	check := func() error {
		n := op.Effects()
		if allows(err, n) || allows(err, n-byFault) {
			return nil
		}
		return fmt.Errorf("wrong verdict: %d effects (%+d by the fault) after the result: %w", n, byFault, orSuccess(err))
	}
	wrong := t.eventually(check)
	if wrong == nil {
		time.Sleep(settleTime)
		wrong = t.eventually(check)
	}
	if wrong != nil {
		t.Errorf("%v", wrong)
		for _, kv := range t.Keys("") {
			t.Errorf("key %q, version %d at revision %d: %.200q", kv.Key, kv.Version, kv.ModRevision, kv.Value)
		}
		t.FailNow()
	}
}

// allows reports whether a result and a number of effects are one of the three verdicts.
func allows(err error, effects int) bool {
	switch {
	case err == nil:
		return effects == 1
	case errors.Is(err, client.ErrUncertain):
		return effects == 0 || effects == 1
	}
	return effects == 0
}

func orSuccess(err error) error {
	if err == nil {
		return errors.New("success")
	}
	return err
}

// checkAfterwards checks that the object still works and that no key is left.
func (t *Trial) checkAfterwards(op Op) {
	ctx, cancel := context.WithTimeout(t.Ctx, callLimit)
	defer cancel()
	err := op.Works(ctx)
	for n := 0; client.IsTransient(err) && polls.Wait(ctx, n); n++ {
		err = op.Works(ctx)
	}
	require.NoError(t, err, "the object no longer works")
	require.NoError(t, t.eventually(func() error {
		for _, kv := range t.Keys("") {
			if !slices.ContainsFunc(op.Keeps, func(prefix string) bool { return strings.HasPrefix(kv.Key, prefix) }) {
				return fmt.Errorf("key %q is left behind, with value %.200q and lease %v", kv.Key, kv.Value, kv.Lease)
			}
		}
		return nil
	}))
	if t.wire.fault.change == busyNeighbors {
		for _, key := range t.neighbors(op) {
			kv, err := t.Other.GetOne(t.Ctx, key)
			require.True(t, err == nil && isNeighbor(kv), "the unrelated key %q was changed: %q, %v", key, kv.Value, err)
		}
	}
}

// eventually repeats check until it returns nil, for at most callLimit.
func (t *Trial) eventually(check func() error) error {
	ctx, cancel := context.WithTimeout(t.Ctx, callLimit)
	defer cancel()
	err := check()
	for n := 0; err != nil && polls.Wait(ctx, n); n++ {
		err = check()
	}
	return err
}

func (t *Trial) neighbors(op Op) (keys []string) {
	below := "/x"
	if t.row.OwnsChildren {
		below = "/x/y"
	}
	for _, key := range append([]string{Name}, op.Keys...) {
		keys = append(keys, key+".x", key+"0", key+below)
	}
	return keys
}

func isNeighbor(kv client.KV) bool { return string(kv.Value) == neighborValue }

func (t *Trial) writeNeighbors(op Op) {
	txn := t.Other.Txn()
	for _, key := range t.neighbors(op) {
		txn.Then(client.OpPut(key, []byte(neighborValue)))
	}
	_, err := txn.Commit(t.Ctx)
	require.NoError(t, err)
}
