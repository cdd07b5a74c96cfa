// Package symptom gives a type to the failures that reach the client only as text, so that the commands can tell them
// apart with errors.Is.
//
// A member's refusal is a gRPC status whose code it shares with others, and neither etcd nor Latchkey adds details.
// grpc-go flattens the error of a connection attempt into a status message. The client passes such text to [Matches]
// or [New]. As with any sentinel, an error that formats its cause with %v loses the match.
package symptom

import "strings"

// Error is a symptom. Its value is the text by which it is recognized.
type Error string

func (e Error) Error() string { return string(e) }

// Refusals by a member.
const (
	// ErrUnhealthyCluster means that a membership change could cost the quorum.
	ErrUnhealthyCluster Error = "unhealthy cluster"
	// ErrConnectionLimit means that the member is at a connection limit.
	ErrConnectionLimit Error = "too many connections"
	// ErrLearner means that the member is a learner, which does not serve the request.
	ErrLearner Error = "rpc not supported for learner"
	// ErrAwaitsFounders means that the member waits for the other founders of its cluster. Its reason follows this text.
	ErrAwaitsFounders Error = "waiting for the other founders"
	// ErrNotCurrent means that a snapshot was refused because it might not have every acknowledged write.
	ErrNotCurrent Error = "the snapshot might lack acknowledged writes"
)

// Failures of a connection that the other side has accepted.
const (
	// ErrHandshake means that the TLS handshake failed.
	ErrHandshake Error = "handshake failed"
	// ErrNoPreface means that the other side did not send the HTTP/2 server preface.
	ErrNoPreface Error = "reading server preface"
	// ErrClosedLocally is a flattened net.ErrClosed: this side closed the connection, as after a dial timeout.
	ErrClosedLocally Error = "use of closed network connection"
)

// Matches reports whether target is a symptom that text shows. It is for the Is method of the error that has the text.
func Matches(text string, target error) bool {
	symptom, ok := target.(Error) //nolint:errorlint // errors.Is does not unwrap its target either
	return ok && strings.Contains(text, string(symptom))
}

// New is errors.New for an error that also matches the symptoms in its text.
func New(text string) error { return &textError{text: text} }

type textError struct{ text string }

func (e *textError) Error() string { return e.text }

func (e *textError) Is(target error) bool { return Matches(e.text, target) }
