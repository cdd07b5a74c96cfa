//go:build !linux

package cmdutil

import "os"

// onReaderGone does nothing on this system, where the next write notices that the reader has gone.
func onReaderGone(*os.File, func()) (release func()) { return func() {} }
