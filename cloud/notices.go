package cloud

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
)

// Identity is what the metadata service says about this instance.
type Identity struct {
	ID, Region, Zone string
	Private          netip.Addr
}

// Identity returns the instance's ID, location and private IPv4 address.
func (i *Instance) Identity(ctx context.Context) (out Identity, err error) {
	var private string
	for _, v := range []struct {
		to   *string
		path string
	}{
		{&out.ID, "instance-id"}, {&out.Region, "placement/region"}, {&out.Zone, "placement/availability-zone"},
		{&private, "local-ipv4"},
	} {
		*v.to, err = i.get(ctx, v.path)
		if err != nil {
			return Identity{}, err
		}
	}
	out.Private, err = netip.ParseAddr(private)
	if err != nil {
		return Identity{}, fmt.Errorf("cloud: local-ipv4 of %s: %w", i.url, err)
	}
	return out, nil
}

// Notices are EC2's warnings that this instance is about to go away.
type Notices struct {
	Spot        bool    // the spot instance is interrupted within two minutes
	Terminating bool    // its Auto Scaling group is terminating it, and may be waiting for a lifecycle hook
	Events      []Event // the scheduled events that are neither completed nor canceled
}

// Event is a scheduled event, such as a reboot for maintenance.
type Event struct {
	ID, Code  string
	NotBefore time.Time
}

// Notices returns the current notices. If one kind cannot be read, the others are returned together with the error.
func (i *Instance) Notices(ctx context.Context) (out Notices, err error) {
	optional := func(path string) string {
		text, failure := i.get(ctx, path)
		if !errors.Is(failure, ErrNotFound) {
			err = errors.Join(err, failure)
		}
		return text
	}
	out.Spot = optional("spot/instance-action") != ""
	out.Terminating = optional("autoscaling/target-lifecycle-state") == "Terminated"
	events, parseErr := parseEvents(optional("events/maintenance/scheduled"))
	if parseErr != nil {
		parseErr = fmt.Errorf("cloud: cannot parse the scheduled events of %s: %w", i.url, parseErr)
	}
	out.Events = events
	return out, errors.Join(err, parseErr)
}

// parseEvents parses the scheduled maintenance events. An empty text means that there are none.
func parseEvents(text string) (out []Event, err error) {
	if text == "" {
		return nil, nil
	}
	var listed []struct{ EventID, Code, State, NotBefore string }
	if err := json.Unmarshal([]byte(text), &listed); err != nil {
		return nil, err
	}
	for _, e := range listed {
		if e.State != "active" {
			continue
		}
		start, err := time.Parse("2 Jan 2006 15:04:05 GMT", e.NotBefore)
		if err != nil {
			return nil, err
		}
		out = append(out, Event{e.EventID, e.Code, start})
	}
	return out, nil
}

// Credentials returns a source of the temporary credentials of the instance's IAM role.
func (i *Instance) Credentials() aws.CredentialsProvider {
	return aws.NewCredentialsCache(ec2rolecreds.New(func(o *ec2rolecreds.Options) { o.Client = i.client }))
}
