//go:build !linux

package disk

import "os"

// datasync is a full sync, which also flushes the drive's cache: F_FULLFSYNC on macOS, FlushFileBuffers on Windows.
func datasync(f *os.File) error { return f.Sync() }
