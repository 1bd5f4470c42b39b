package daemon

import (
	"context"

	"helenus/cloud/awsapi"
	"helenus/internal/bucket"
	"helenus/internal/vfs"
)

// bucketOpener returns agent.Env.OpenBucket for a node with the given configuration file.
func bucketOpener(file string) func(context.Context, bucket.URL) (bucket.Bucket, error) {
	return func(ctx context.Context, u bucket.URL) (bucket.Bucket, error) {
		if u.Dir == "" {
			return awsapi.OpenBucket(ctx, u)
		}
		if err := checkSandbox(file, []string{u.Dir}); err != nil {
			return nil, err
		}
		return bucket.NewDir(vfs.NewReal(), u.Dir), nil
	}
}
