// Command writer puts new keys below the prefix in its argument, one at a time, through the service and with the client's
// default settings. It prints a line of JSON for each, until it is stopped or half an hour has passed.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

type write struct {
	Key      string
	Revision client.Revision
	Error    string
	Ended    time.Time
}

func main() {
	c, err := client.New(client.Config{Endpoints: []string{"latchkey:2379"}})
	if err != nil {
		log.Fatal(err)
	}
	out := json.NewEncoder(os.Stdout)
	start := time.Now()
	for n := 0; time.Since(start) < 30*time.Minute; n++ {
		if err := out.Encode(put(c, fmt.Sprintf("%s%06d", os.Args[1], n))); err != nil {
			log.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func put(c *client.Client, key string) write {
	result, err := c.Put(context.Background(), key, []byte(key))
	if err != nil {
		return write{Key: key, Error: err.Error(), Ended: time.Now()}
	}
	return write{Key: key, Revision: result.Revision, Ended: time.Now()}
}
