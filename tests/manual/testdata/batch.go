package snippets

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/names"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type (
	Photo  struct{ File string }
	Page   struct{ URL string }
	Upload struct{ Album, Region string }
)

var (
	ctx                      context.Context
	c                        *client.Client
	albums, releases, crawls *batch.Set[string]
	uploads                  *queue.Queue[Upload]
	pages                    *queue.Queue[Page]
	fetchLinks               func(ctx context.Context, url string) ([]string, error)
	makeThumbnail            func(context.Context, Photo) (string, error)
	writeGallery             func(context.Context, []client.KV) error
)
