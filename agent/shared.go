package agent

// sharedFeeds has what the subscriptions to a topic share.
type sharedFeeds struct{}

func (*sharedFeeds) close() {}
