package barrier

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

var errSession = errors.New("the session has ended")

func seenAt(at client.Revision, rec *record) event {
	return recordSeen{view{rec: rec, rev: at, at: at}}
}

func TestApply(t *testing.T) {
	created, broke := keyCreated{at: 5, reason: ErrDeleted}, &broken{Reason: reasonLost}
	finish, leave := exitRequested{finished, ErrLeft}, exitRequested{left, ErrLeft}
	inside := []event{waitBegan{0}, created, seenAt(6, &record{Phase: 1})}
	for name, tt := range map[string]struct {
		events      []event
		ended, wait error
		open        bool
	}{
		"waiting":                     {events: []event{waitBegan{0}, created, seenAt(6, &record{})}, open: true},
		"a trip":                      {events: inside},
		"a trip before the wait":      {events: []event{created, seenAt(6, &record{Phase: 1}), waitBegan{0}}},
		"broken":                      {events: []event{waitBegan{0}, created, seenAt(6, &record{Broken: broke})}, ended: ErrBroken, wait: ErrBroken},
		"broken after the trip":       {events: append(inside, seenAt(7, &record{Phase: 1, Broken: broke})), ended: ErrBroken},
		"an earlier phase was broken": {events: []event{seenAt(3, &record{Broken: broke}), waitBegan{2}, created}, open: true},
		"broken before it joined":     {events: []event{created, seenAt(3, &record{Broken: broke})}},
		"the record is deleted":       {events: []event{created, seenAt(6, nil)}, ended: ErrBroken},
		"the record is made again":    {events: []event{created, seenAt(7, &record{created: 7})}, ended: ErrBroken},
		"missing before its creation": {events: []event{keyMissing{4, ErrDeleted}, created, keyMissing{4, ErrDeleted}}},
		"missing before the response": {events: []event{keyMissing{6, ErrDeleted}, created}, ended: ErrDeleted},
		"a wait after the end":        {events: []event{created, watchFailed{errSession}, waitBegan{0}}, ended: errSession, wait: errSession},
		"leaving ends the wait":       {events: []event{created, waitBegan{0}, leave}, ended: ErrLeft, wait: ErrLeft},
		"finished, without its key":   {events: append(inside, finish, keyDeleted{ErrDeleted}), ended: ErrLeft, open: true},
		"finished, as are all":        {events: append(inside, finish, seenAt(8, &record{Phase: 2})), ended: ErrLeft},
		"finished, then broken":       {events: append(inside, finish, seenAt(8, &record{Phase: 1, Broken: broke})), ended: ErrLeft, wait: ErrBroken},
		"lost before it has finished": {events: append(inside, keyDeleted{ErrDeleted}, finish), ended: ErrDeleted},
	} {
		var s memberState
		for _, e := range tt.events {
			s = apply(s, e)
		}
		require.ErrorIs(t, s.ended, tt.ended, name)
		require.ErrorIs(t, s.wait.err, tt.wait, name)
		require.Equal(t, tt.open, s.wait.open(), name)
	}
}

func TestApplyKeepsItsInvariants(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		var s memberState
		for at := range client.Revision(12) {
			phase := random.Uint64N(3)
			events := []event{
				keyCreated{at, ErrDeleted}, keyMissing{at, ErrDeleted}, keyDeleted{ErrDeleted}, watchFailed{errSession},
				seenAt(at, nil), seenAt(at, &record{Phase: phase}), seenAt(at, &record{Phase: phase, Broken: &broken{}}),
				waitBegan{phase}, waitDropped{}, exitRequested{exitKind(1 + phase), ErrLeft},
			}
			e, before := events[random.IntN(len(events))], s
			s = apply(s, e)
			if before.ended != nil && (!errors.Is(s.ended, before.ended) || s.exit != before.exit) {
				t.Fatalf("%#v changes the end of %+v", e, before)
			}
			if s.ended != nil && s.exit != finished && s.wait.open() {
				t.Fatalf("%#v leaves a wait open after %+v", e, before)
			}
		}
	}
}
