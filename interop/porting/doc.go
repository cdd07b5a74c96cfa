// Package porting tests docs/porting.md: a rolling deploy from etcd's mutex and election, and a program that links an
// adapter for etcd's client 3.5 or 3.6 beside the library.
package porting
