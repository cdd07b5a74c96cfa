package group

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// errHanging is the result of an attempt that fails without a call, because an earlier call of the message still hangs.
var errHanging = fmt.Errorf("%w: %w, in an earlier attempt", store.ErrTimeout, attempt.ErrAbandoned)

// precheck holds a message back before an attempt, after crashes of the process, and after timeouts and hangs.
// Package redelivery makes the decisions, by the rules that the comments name; precheck does the waiting. It is
// immutable, and runs on the goroutine that serves the message.
type precheck struct {
	rules   *rules
	slots   *slotPool
	log     *slog.Logger
	started time.Time // when the partition's consumer started

	// sleep frees the message's slot and waits. It returns false if the consumer stops.
	sleep func(*delivery, time.Duration) bool
	// A lost session looks like a crash. clearRejoined removes each of the message's crashes whose member has since joined
	// again.
	clearRejoined func(*delivery)
}

// await returns nil when the handler may be called for the message, and ErrLeft if the consumer stops first. Any other
// error is the result of the attempt, which fails without a call.
func (p *precheck) await(d *delivery) error {
	if err := p.applyCrashRules(d); err != nil {
		return err
	}
	return p.applyHealthRules(d)
}

// applyCrashRules waits until a message's crashes allow a call. If the message has too many crashes, applyCrashRules returns
// an error that makes the message a dead letter (rule crash-limit). It returns ErrLeft if the consumer stops.
func (p *precheck) applyCrashRules(d *delivery) error {
	policy := p.rules.crashes
	p.clearRejoined(d)
	if wait := policy.RejoinWait(d.crashes); wait > 0 {
		if !p.sleep(d, wait) {
			return ErrLeft
		}
		p.clearRejoined(d)
	}
	if policy.Buries(d.crashes) {
		return attempt.Discard(store.ErrCrashed)
	}
	if p.rules.plan(d).Delayed {
		return p.awaitSurvival(d)
	}
	return nil
}

// awaitSurvival delays the last call of a message, in which one more crash would make the message a dead letter. If
// something else kills the process during the delay, that crash does not count against the message
// (rule last-call-delay). awaitSurvival returns ErrLeft if the consumer stops.
func (p *precheck) awaitSurvival(d *delivery) error {
	age := p.started.Sub(time.UnixMilli(d.published))
	wait := redelivery.SurvivalTime(age)
	p.log.Warn("message was running in several crashes; it waits, and then runs while other handlers pause",
		"offset", d.offset, "crashes", d.crashes.Count, "wait", wait.Round(time.Second))
	for time.Since(p.started) < wait {
		p.clearRejoined(d)
		if !p.rules.plan(d).Delayed {
			break
		}
		if !p.sleep(d, memberTick) {
			return ErrLeft
		}
	}
	return nil
}

// applyHealthRules waits until this member may call the handler for a message (rule member-retry). It returns errHanging
// if the attempt fails without a call. It returns ErrLeft if the consumer stops, as it does when the member has handed
// the partition over.
func (p *precheck) applyHealthRules(d *delivery) error {
	began := time.Now()
	for d.failures > 0 || p.rules.hangsHere(d) {
		switch redelivery.BeforeAttempt(p.rules.peers(), p.slots.describe(), p.rules.describe(d), time.Since(began)) {
		case redelivery.Call:
			return nil
		case redelivery.Fail:
			return errHanging
		case redelivery.Rest:
			p.slots.health.rest()
		case redelivery.Wait:
		}
		if !p.sleep(d, memberTick) {
			return ErrLeft
		}
	}
	return nil
}
