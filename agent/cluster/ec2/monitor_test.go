package ec2

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"helenus/cloud"
)

// putter is a Cloud whose Put returns err.
type putter struct {
	Cloud
	err error
}

func (p *putter) Put(context.Context, string, cloud.Object) error { return p.err }

func TestStatusReportsSeriesOfFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		aws, denied := &putter{}, errors.New("denied")
		f := New(Options{Cloud: aws})
		for i, step := range []struct {
			after time.Duration
			err   error
			want  string
		}{
			{0, denied, "[{s3:PutObject 0 denied}]"},
			{groupsInterval, denied, "[{s3:PutObject 120 denied}]"},
			{groupsInterval, denied, "[{s3:PutObject 240 denied}]"},
			{time.Second, nil, "[]"},
			{time.Second, denied, "[{s3:PutObject 0 denied}]"},
			{time.Second, cloud.ErrConflict, "[]"},
			{time.Second, denied, "[{s3:PutObject 0 denied}]"},
			{failureLifetime, denied, "[{s3:PutObject 0 denied}]"},
		} {
			time.Sleep(step.after)
			aws.err = step.err
			err := f.opts.Cloud.Put(t.Context(), "key", cloud.Object{})
			if got := fmt.Sprint(f.Status().Failures); got != step.want || !errors.Is(err, step.err) {
				t.Errorf("step %d: got %s, %v; want %s", i, got, err, step.want)
			}
		}
		time.Sleep(failureLifetime)
		if got := f.Status().Failures; got != nil {
			t.Errorf("a call that is no longer made is still reported: %v", got)
		}
	})
}
