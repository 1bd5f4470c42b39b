package daemon

import (
	"context"

	"helenus/cloud/awsapi"
	"helenus/internal/bucket"
	"helenus/store/vfs"
)

// openBucket is agent.Env.OpenBucket.
func openBucket(ctx context.Context, u bucket.URL) (bucket.Bucket, error) {
	if u.Dir != "" {
		return bucket.NewDir(vfs.NewReal(), u.Dir), nil
	}
	return awsapi.OpenBucket(ctx, u)
}
