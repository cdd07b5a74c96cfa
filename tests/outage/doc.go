// Package outage holds the test that every long-running call of the client and
// the recipes resumes by itself after every kind of outage. It also takes each core
// recipe through the death of the leader of three real members, and through a lack of space. It has no other code.
package outage
