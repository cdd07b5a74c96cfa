// Package procfs reads the children, state and name of processes from Linux's /proc.
package procfs
