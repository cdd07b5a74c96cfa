package client

import "context"

// Go runs f on a goroutine that [Client.Close] waits for. It is for the recipes only, and may change in any release.
//
// A recipe uses it for work that outlives a call, such as deleting a key after the call's deadline. The context of f
// ends with the cause [ErrClosed] when the client is closed; f must then return, and must not call Close itself. If the
// client is closed already, Go returns ErrClosed and does not call f.
func (c *Client) Go(f func(ctx context.Context)) error {
	if !c.core.start(func() { f(c.core.ctx) }) {
		return &Error{Op: "start background work", Kind: ErrClosed}
	}
	return nil
}
