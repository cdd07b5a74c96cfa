// Package cli assembles the program of cmd/latchkey from the commands of packages kv, recipes, admin and daemon.
// Package cmdutil has what they share. The tests here run whole command lines against a member.
//
// The main package only calls [Main], and has the program's documentation for users.
package cli
