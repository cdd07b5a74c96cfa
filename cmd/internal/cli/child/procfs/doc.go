// Package procfs reads the children and the state of processes from Linux's /proc.
package procfs
