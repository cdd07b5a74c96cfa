package admin

import (
	"context"
	"strings"

	"github.com/latchkey-go/latchkey/client"
)

// replacePrefix, followed by the argument of `member replace`, is the key with the new member's peer URLs.
const replacePrefix = "latchkey.replace/"

// recordStore has the peer URLs of each unfinished replacement, by name. The member list loses them with the old member,
// and a cluster of three with a voter down refuses to add the new one first.
type recordStore interface {
	load(ctx context.Context) (map[string][]string, error)
	save(ctx context.Context, name string, urls []string) error
	remove(ctx context.Context, name string) error
}

// clusterRecords keeps the records in the cluster, because the command may be repeated on another machine.
type clusterRecords struct{ client *client.Client }

func (c clusterRecords) load(ctx context.Context) (map[string][]string, error) {
	found, err := c.client.Get(ctx, replacePrefix, client.Prefix())
	if err != nil {
		return nil, err
	}
	records := make(map[string][]string)
	for _, kv := range found.KVs {
		records[strings.TrimPrefix(kv.Key, replacePrefix)] = strings.Split(string(kv.Value), ",")
	}
	return records, nil
}

func (c clusterRecords) save(ctx context.Context, name string, urls []string) error {
	_, err := c.client.Put(ctx, replacePrefix+name, []byte(strings.Join(urls, ",")))
	return err
}

func (c clusterRecords) remove(ctx context.Context, name string) error {
	_, err := c.client.Delete(ctx, replacePrefix+name)
	return err
}
