package demo

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/counter"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// albumsMax stops the uploads while batches are not deleted, as when a visitor has paused their follow-ups.
const albumsMax = 40

// albumsKept is how long an ended batch is kept.
const albumsKept = 5 * time.Minute

// photo is the value of a job in an album's batch.
type photo struct {
	Album  int64 `json:"album"`
	Number int   `json:"photo"`
}

// damaged is true for one photo of every fourth album, beginning with the first.
func (p photo) damaged() bool { return p.Album%4 == 1 && p.Number == 3 }

func openAlbums(ctx context.Context, c *client.Client) (*batch.Set[int64], error) {
	return batch.Open[int64](ctx, c, "albums", batch.AllowRetry(), batch.WithKeep(albumsKept), batch.WithSealTimeout(time.Minute))
}

// openPhotos limits the age of dead letters, because a failed batch stays until its letter is gone.
func openPhotos(ctx context.Context, c *client.Client) (*queue.Queue[photo], error) {
	return queue.Open[photo](ctx, c, "photos", queue.WithShards(4), queue.WithDeadMaxAge(albumsKept))
}

// uploadAlbum starts a batch with the photos of a product, and waits for its end.
func (h host) uploadAlbum(ctx context.Context) error {
	albums, err := openAlbums(ctx, h.Client)
	if err != nil {
		return err
	}
	stats, err := albums.Stats(ctx)
	if err != nil || stats.Open+stats.Ended >= albumsMax {
		return err
	}
	photos, err := openPhotos(ctx, h.Client)
	if err != nil {
		return err
	}
	album, err := counter.NewInt64(h.Client, "stats/albums").Add(ctx, 1)
	if err != nil {
		return err
	}
	id := fmt.Sprintf("album-%d", album)
	err = albums.Create(ctx, id, album, func(b *batch.Batch) error {
		return batch.AddAll(ctx, b, photos, photosOf(album)...)
	})
	if err != nil {
		return err
	}
	_, err = albums.Wait(ctx, id)
	return err
}

// photosOf returns an album's jobs. They are due a second apart, so that all open batches advance together.
func photosOf(album int64) []batch.Item[photo] {
	items := make([]batch.Item[photo], 15+rand.N(45))
	for i := range items {
		items[i] = batch.Item[photo]{
			Key:   fmt.Sprintf("photo-%02d.jpg", i+1),
			Value: photo{Album: album, Number: i + 1},
			Opts:  []queue.EnqueueOption{queue.Delay(time.Duration(i) * time.Second)},
		}
	}
	return items
}

func (h host) convertPhotos(ctx context.Context) error {
	photos, err := openPhotos(ctx, h.Client)
	if err != nil {
		return err
	}
	return photos.Run(ctx, func(ctx context.Context, j *queue.Job[photo]) error {
		work(ctx, time.Second)
		if j.Value.damaged() {
			return queue.Discard(errors.New("invalid JPEG format: missing SOI marker"))
		}
		return nil
	}, queue.WithConcurrency(4), queue.WithDrainTimeout(time.Millisecond))
}

func (h host) publishAlbums(ctx context.Context) error {
	albums, err := openAlbums(ctx, h.Client)
	if err != nil {
		return err
	}
	publish := func(ctx context.Context, _ *queue.Job[batch.Ended[int64]]) error {
		work(ctx, 4*time.Second)
		return nil
	}
	return albums.Run(ctx, batch.FollowUp[int64]{OnSuccess: publish, OnFailure: publish}, queue.WithDrainTimeout(time.Millisecond))
}
