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
	Photo struct{ File string }
	Page  struct{ URL string }
)

var (
	ctx            context.Context
	c              *client.Client
	albums, crawls *batch.Set[string]
	j              *queue.Job[Page]
	pages          *queue.Queue[Page]
	url            string
	makeThumbnail  func(context.Context, Photo) (string, error)
	writeGallery   func(context.Context, []client.KV) error
)
