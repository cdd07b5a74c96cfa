//go:build !linux

package checkpoint

import bolt "go.etcd.io/bbolt"

func unmap(*bolt.DB, int64) {}

func allowReadAhead(*bolt.DB, int64) {}

func addressSpaceLeft() (left uint64, limited bool) { return 0, false }
