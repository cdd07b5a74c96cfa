package admission

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

func TestLimits(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct{ bytes, calls, streams, events, anonymous, slots int64 }{
		{DefaultResponseBytes, 1280 * mib, 1024 * mib, 512 * mib, 32 * mib, 64},
		{128 * mib, 160 * mib, 128 * mib, 64 * mib, 16 * mib, 20},
		{1, 10 * mib, 64 * mib, 32 * mib, 16 * mib, 1},
	} {
		cfg := Config{Bytes: c.bytes, MessageBytes: 2 * mib}
		assert.Equal(t, fairshare.Amounts{c.calls, c.streams, c.events, 4_000_000, 1_000_000, 1_000_000, 20_000}, capacities(cfg))
		assert.Equal(t, c.anonymous, anonymousCeiling(cfg))
		assert.Equal(t, c.slots, receiveSlots(c.calls, 2*mib))
	}
}

func TestChoosePayer(t *testing.T) {
	for login, want := range map[loginFacts]payer{
		{}:                                  payerAllClients,
		{intercepted: true}:                 payerAllClients,
		{required: true}:                    payerAnonymous,
		{required: true, intercepted: true}: payerUnidentified,
		{required: true, valid: true}:       payerUser,
		{required: true, valid: true, intercepted: true}: payerUser,
	} {
		assert.Equal(t, want, choosePayer(login), "%+v", login)
	}
}

func TestRequestCost(t *testing.T) {
	assert.EqualValues(t, 16<<10+4*1000+192, requestCost(1000, 192, false))
	assert.EqualValues(t, 16<<10+20*1000, requestCost(1000, 0, true))
}

func TestWaitBefore(t *testing.T) {
	for _, c := range []struct{ left, waitMax, want time.Duration }{
		{0, 0, 0},
		{2 * time.Second, 0, 1800 * time.Millisecond},
		{time.Minute, 0, 59500 * time.Millisecond},
		{time.Minute, streamWaitMax, 10 * time.Second},
		{time.Second, streamWaitMax, 900 * time.Millisecond},
		{time.Second, pipeWaitMax, 250 * time.Millisecond},
	} {
		assert.Equal(t, c.want, waitBefore(c.left, c.waitMax), "%+v", c)
	}
}

func TestDecideOpen(t *testing.T) {
	for stream, want := range map[openFacts]openAction{
		{}:                                openIfFits,
		{renews: true}:                    openAlways,
		{pipe: true, halfFull: true}:      openIfFits,
		{anonymous: true, renews: true}:   openIfFits,
		{anonymous: true, halfFull: true}: openIfFits,
		{anonymous: true, pipe: true}:     openIfFits,
		{anonymous: true, pipe: true, halfFull: true}: openNever,
	} {
		assert.Equal(t, want, decideOpen(stream), "%+v", stream)
	}
}

func TestDecideSend(t *testing.T) {
	for _, c := range []struct {
		kind      fairshare.Kind
		cost      int64
		holdsStep bool
		want      sendAction
	}{
		{fairshare.Events, 16 << 10, false, sendAfterOwn},
		{fairshare.Events, 16<<10 + 1, false, sendInTurn},
		{fairshare.Events, 1 << 20, true, sendAtOnce},
		{fairshare.Calls, 1 << 20, false, sendAfterOwn},
	} {
		assert.Equal(t, c.want, decideSend(c.kind, c.cost, c.holdsStep), "%+v", c)
	}
}

func TestNeedsReceipt(t *testing.T) {
	for _, c := range []struct {
		unpaid, untracked int64
		followed, want    bool
	}{
		{4<<10 - 1, 4<<10 - 1, false, false},
		{4 << 10, 0, false, true},
		{0, 4 << 10, false, true},
		{1 << 20, 32<<10 - 1, true, false},
		{0, 32 << 10, true, true},
	} {
		assert.Equal(t, c.want, needsReceipt(c.unpaid, c.untracked, c.followed), "%+v", c)
	}
}

func TestResponseToAWriteWhileCallsIsFull(t *testing.T) {
	b := New(Config{Bytes: 64 << 20})
	full := b.allClients.Hold(fairshare.Calls)
	full.Resize(b.allClients.Max(fairshare.Calls))
	for bytes, want := range map[int64]state.Charged{64 << 10: state.Granted, 64<<10 + 1: state.Refused} {
		r := b.allClients.reserve(fairshare.Calls, grpcWeight, 0)
		r.noRetry = true
		assert.Equal(t, want, r.Charge(bytes), "%d bytes", bytes)
	}
}
