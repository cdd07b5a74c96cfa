package admission

import (
	"time"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// This file has the decisions about calls and streams, as pure functions.

// payer is the kind of account that a caller is charged to.
type payer int

const (
	payerAllClients payer = iota
	payerUser
	payerUnidentified
	payerAnonymous
)

// loginFacts is what is known of a caller's login.
type loginFacts struct {
	required    bool // authentication is enabled
	valid       bool // the credentials are valid, and their user exists
	intercepted bool // see Config.Intercepted
}

// choosePayer decides which account a caller is charged to.
func choosePayer(login loginFacts) payer {
	switch {
	case !login.required:
		return payerAllClients
	case login.valid:
		return payerUser
	case login.intercepted:
		return payerUnidentified
	default:
		return payerAnonymous
	}
}

// requestCost returns the memory of a unary call before it has a response. named says that the request has a name, which
// the transaction of a lock or an election repeats.
func requestCost(encodedBytes, structBytes int64, named bool) int64 {
	cost := callBytes + requestWeight*encodedBytes + structBytes
	if named {
		cost += nameRepeats * requestWeight * encodedBytes
	}
	return cost
}

// waitBefore returns how long a call may wait whose deadline is left away. waitMax is zero for no other limit.
func waitBefore(left, waitMax time.Duration) time.Duration {
	wait := left - min(left/deadlineMarginDivisor, deadlineMarginMax)
	if waitMax == 0 {
		return wait
	}
	return min(wait, waitMax)
}

// openAction is how a new stream is charged.
type openAction int

const (
	openIfFits openAction = iota
	openAlways            // even beyond the account's limit
	openNever
)

// openFacts describes a new stream.
type openFacts struct {
	anonymous bool
	renews    bool // it is one of the first renewingStreams keep-alive streams of its connection
	pipe      bool
	halfFull  bool // its account holds at least half of its memory for streams
}

// decideOpen decides how a new stream is charged.
func decideOpen(s openFacts) openAction {
	switch {
	case !s.anonymous && s.renews:
		return openAlways
	case s.anonymous && s.pipe && s.halfFull:
		// A client works without a pipe, but not without the stream on which it learns that it has to log in.
		return openNever
	default:
		return openIfFits
	}
}

// sendAction is how a stream gets the memory for a message.
type sendAction int

const (
	sendAtOnce   sendAction = iota // even beyond the account's limit
	sendInTurn                     // wait for the pool
	sendAfterOwn                   // if it does not fit, wait until the stream's earlier messages are written, and exceed the limit
)

// decideSend decides how a stream gets cost bytes of a kind. A stream that holds memory for a step must not wait. A short
// message never waits for other streams. Nor does a pipe's, which is of Calls: the responses behind it may hold the memory.
func decideSend(kind fairshare.Kind, cost int64, holdsStep bool) sendAction {
	switch {
	case holdsStep:
		return sendAtOnce
	case kind == fairshare.Events && cost > shortMessageBytes:
		return sendInTurn
	default:
		return sendAfterOwn
	}
}

// needsReceipt reports whether a stream's message is tracked. unpaid and untracked are as in sending, with this message,
// and followed is as in Encoded.
func needsReceipt(unpaid, untracked int64, followed bool) bool {
	if followed {
		return untracked >= runBytes
	}
	return max(unpaid, untracked) >= smallBytes
}
