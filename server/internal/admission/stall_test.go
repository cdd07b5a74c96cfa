package admission

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

func TestDecideUnread(t *testing.T) {
	events := unreadFacts{kind: fairshare.Events}
	leftover := unreadFacts{kind: fairshare.Events, unmovable: true}
	chunk := unreadFacts{kind: fairshare.Events, response: true}
	pipe := unreadFacts{kind: fairshare.Calls, response: true}
	unary := unreadFacts{kind: fairshare.Calls, response: true, unary: true}
	blamed := func(m unreadFacts) unreadFacts {
		m.blamed = true
		return m
	}
	for name, c := range map[string]struct {
		message       unreadFacts
		progress      sendProgress
		responseBytes int64
		want          stallAction
	}{
		"events without blame":     {events, sendProgress{stalled: 1000}, 1 << 20, leaveAlone},
		"events despite progress":  {blamed(events), sendProgress{}, 0, endStream},
		"events that can move":     {blamed(events), sendProgress{ending: 5}, 0, endStream},
		"leftover, early":          {blamed(leftover), sendProgress{ending: 4}, 0, endStream},
		"leftover, late":           {blamed(leftover), sendProgress{ending: 5}, 0, closeConnection},
		"chunk that is being read": {blamed(chunk), sendProgress{}, 1 << 20, leaveAlone},
		"chunk, overdue":           {chunk, sendProgress{stalled: 30}, 1 << 20, endStream},
		"pipe, early":              {blamed(pipe), sendProgress{stalled: 5, ending: 4}, 1, endStream},
		"pipe, late":               {blamed(pipe), sendProgress{stalled: 6, ending: 5}, 1, closeConnection},
		"unary that is being read": {blamed(unary), sendProgress{}, 1 << 20, leaveAlone},
		"unary, stalled":           {blamed(unary), sendProgress{stalled: 1}, 1, closeConnection},
		"unary, nearly overdue":    {unary, sendProgress{stalled: 29}, 128 << 10, leaveAlone},
		"unary, overdue":           {unary, sendProgress{stalled: 30}, 128 << 10, closeConnection},
		"unary, small":             {unary, sendProgress{stalled: 1000}, 128<<10 - 1, leaveAlone},
	} {
		assert.Equal(t, c.want, decideUnread(c.progress, c.responseBytes, c.message), name)
	}
}

func TestDecideUnfinished(t *testing.T) {
	for _, c := range []struct {
		stalled int
		blamed  bool
		want    stallAction
	}{
		{1, true, leaveAlone},
		{2, true, closeConnection},
		{9, false, leaveAlone},
		{10, false, refuseQueued},
		{10, true, closeConnection},
	} {
		assert.Equal(t, c.want, decideUnfinished(receiveProgress{stalled: c.stalled}, c.blamed), "%+v", c)
	}
}

func TestProgress(t *testing.T) {
	sending := sendProgress{stalled: 3, ending: 2}
	assert.Equal(t, sendProgress{stalled: 4, ending: 2}, sending.next(64<<10-1, true))
	assert.Equal(t, sendProgress{sent: 64 << 10, ending: 2}, sending.next(64<<10, true))
	assert.Equal(t, sendProgress{sent: 1, ending: 2}, sending.next(1, false))

	receiving := receiveProgress{stalled: 3}
	assert.Equal(t, receiveProgress{stalled: 4}, receiving.next(0, 64<<10-1, true))
	assert.Equal(t, receiveProgress{read: 64 << 10}, receiving.next(0, 64<<10, true))
	assert.Equal(t, receiveProgress{requests: 1, read: 1}, receiving.next(1, 1, true))
	assert.Equal(t, receiveProgress{read: 1}, receiving.next(0, 1, false))
}
