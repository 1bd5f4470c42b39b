package awsapi

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/credentials"

	"helenus/cloud"
)

// These tests cover the parts of the Auto Scaling API that moto lacks. internal/test/ec2 covers the other calls.

// exchange is a request's form, sorted and without Version, and the XML of the response.
type exchange struct{ form, response string }

// serve returns a Client whose Auto Scaling API expects exactly the given exchanges, in order.
func serve(t *testing.T, exchanges ...exchange) *Client {
	pending := make(chan exchange, len(exchanges))
	for _, e := range exchanges {
		pending <- e
	}
	close(pending)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		e, version := <-pending, r.PostFormValue("Version")
		r.PostForm.Del("Version")
		if form := r.PostForm.Encode(); form != e.form || version != "2011-01-01" {
			t.Errorf("got version %s and\n%s\nwant\n%s", version, form, e.form)
		}
		if signature := r.Header.Get("Authorization"); !strings.Contains(signature, "/eu-west-1/autoscaling/") {
			t.Errorf("signed as %s", signature)
		}
		if strings.HasPrefix(e.response, "<ErrorResponse") {
			w.WriteHeader(http.StatusBadRequest)
		}
		_, _ = io.WriteString(w, e.response)
	}))
	t.Cleanup(func() {
		server.Close()
		if len(pending) > 0 {
			t.Errorf("%d requests are missing", len(pending))
		}
	})
	c, err := New(Options{Endpoint: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	c.credentials = credentials.NewStaticCredentialsProvider("key", "secret", "")
	return c
}

// success returns the response of the Query protocol to an action.
func success(action, result string) string {
	return fmt.Sprintf(`<%[1]sResponse xmlns="http://autoscaling.amazonaws.com/doc/2011-01-01/">
		<%[1]sResult>%[2]s</%[1]sResult>
		<ResponseMetadata><RequestId>1</RequestId></ResponseMetadata>
	</%[1]sResponse>`, action, result)
}

func TestLifecycleHook(t *testing.T) {
	const (
		heartbeat = "Action=RecordLifecycleActionHeartbeat&AutoScalingGroupName=shop-a&InstanceId=i-1&" +
			"LifecycleHookName=helenus-terminate"
		complete = "Action=CompleteLifecycleAction&AutoScalingGroupName=shop-a&InstanceId=i-1&" +
			"LifecycleActionResult=CONTINUE&LifecycleHookName=helenus-terminate"
		refusal = `<ErrorResponse><Error><Type>Sender</Type><Code>ValidationError</Code>
			<Message>No active Lifecycle Action found</Message></Error><RequestId>1</RequestId></ErrorResponse>`
	)
	c := serve(t, exchange{heartbeat, success("RecordLifecycleActionHeartbeat", "")},
		exchange{complete, success("CompleteLifecycleAction", "")},
		exchange{heartbeat, refusal}, exchange{complete, refusal})
	for _, refused := range []bool{false, true} {
		for _, err := range []error{c.DelayTermination(t.Context(), "eu-west-1", "shop-a", "i-1"),
			c.AllowTermination(t.Context(), "eu-west-1", "shop-a", "i-1")} {
			if (err != nil) != refused || (refused && !strings.Contains(err.Error(), "No active Lifecycle Action")) {
				t.Errorf("refused is %t, but the error is %v", refused, err)
			}
		}
	}
}

func TestGroupsWithRetainedInstance(t *testing.T) {
	const action = "DescribeAutoScalingGroups"
	const form = "Action=" + action + "&Filters.member.1.Name=tag%3Ahelenus%3Acluster&" +
		"Filters.member.1.Values.member.1=shop"
	c := serve(t, exchange{form, success(action, `<NextToken>more</NextToken><AutoScalingGroups><member>
			<AutoScalingGroupName>shop-a</AutoScalingGroupName><DesiredCapacity>1</DesiredCapacity>
			<Instances>
				<member><InstanceId>i-1</InstanceId><LifecycleState>Terminating:Retained</LifecycleState></member>
				<member><InstanceId>i-2</InstanceId><LifecycleState>Terminating:Wait</LifecycleState></member>
				<member><InstanceId>i-3</InstanceId><LifecycleState>InService</LifecycleState></member>
			</Instances>
		</member></AutoScalingGroups>`)},
		exchange{form + "&NextToken=more", success(action, `<AutoScalingGroups><member>
			<AutoScalingGroupName>shop-b</AutoScalingGroupName><DesiredCapacity>0</DesiredCapacity><Instances/>
		</member></AutoScalingGroups>`)})
	want := []cloud.Group{{Name: "shop-a", Desired: 1, Instances: []string{"i-1", "i-2", "i-3"},
		Retained: []string{"i-1"}, Waiting: []string{"i-2"}, InService: []string{"i-3"}}, {Name: "shop-b"}}
	if got, err := c.Groups(t.Context(), "eu-west-1", "shop"); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}
