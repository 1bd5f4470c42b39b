package sink

import (
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const secret = "hunter2"

// testEnv has the credentials c, and the certificate of a server, if any, in ca.pem.
func testEnv(properties string, server *httptest.Server) Env {
	return Env{
		Dial: func(ctx context.Context, to string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", to)
		},
		ReadFile: func(name string) ([]byte, error) {
			switch name {
			case "feeds/c.properties":
				return []byte(properties), nil
			case "ca.pem":
				return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), nil
			}
			return nil, &fs.PathError{Path: name, Err: fs.ErrNotExist}
		},
	}
}

func testProducers() Producers { return Producers{Feed: "f", Lanes: 1} }

// allPartitions grants every claim.
type allPartitions struct{}

func (allPartitions) Claimed() []string { return nil }

func (allPartitions) Claim(_ context.Context, topics []Topic, _ Fencer) (map[string]int, error) {
	used := map[string]int{}
	for _, t := range topics {
		used[t.Name] = t.Partitions
	}
	return used, nil
}

func open(t *testing.T, e Env, address string) (Sink, error) {
	s, err := e.Open(t.Context(), Options{URL: address, Credentials: "c", Producers: testProducers(),
		EventBytesMax: 1 << 10, Claims: allPartitions{}})
	if err == nil {
		t.Cleanup(s.Close)
	}
	return s, err
}

func send(t *testing.T, e Env, address string, events ...Event) error {
	s, err := open(t, e, address)
	if err != nil {
		return err
	}
	return s.Send(t.Context(), events)
}

// wantError checks that an error has some words and no secret, or that it is nil if there are none.
func wantError(t *testing.T, err error, words string) {
	t.Helper()
	if text := fmt.Sprint(
		err,
	); (err == nil) != (words == "") || !strings.Contains(text, words) ||
		strings.Contains(text, secret) {
		t.Fatalf("got %v, want %q", err, words)
	}
}

func TestInvalidOptions(t *testing.T) {
	for _, c := range [][3]string{
		{secret, "", "must begin with"},
		{"kafka://a:" + secret + "@b", "", "--credentials"},
		{"https://a/?token=" + secret, "", "--credentials"},
		{"kafka://a/b/c", "", "TOPIC_PREFIX"},
		{"kafka://a", "password=" + secret, "mechanism"},
		{"kafka://a", "ca_file=x", "line 1"},
		{"https://a", "# comment\n" + secret, "line 2"},
		{"https://a", "key_file=" + secret, "key_file"},
		{"http://a", "", "unencrypted"},
		{"s3://a", "", "takes no --credentials"},
	} {
		_, err := open(t, testEnv(c[1], nil), c[0])
		wantError(t, err, c[2])
	}
	wantError(t, Env{}.Check(Options{URL: "https://a", Credentials: "../" + secret}), "invalid credentials")
}

func TestWebhook(t *testing.T) {
	bodies := make(chan string, 10)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch body, _ := io.ReadAll(r.Body); {
		case r.Header.Get("Authorization") != "Bearer "+secret:
			http.Error(w, secret, http.StatusUnauthorized)
		case r.URL.Path == "/moved":
			http.Redirect(w, r, "/", http.StatusFound)
		case len(body) > 5:
			w.WriteHeader(http.StatusRequestEntityTooLarge)
		default:
			bodies <- string(body)
		}
	}))
	defer server.Close()
	e, one := testEnv("ca_file=ca.pem\nauthorization = Bearer "+secret, server), Event{Value: []byte("1")}
	wantError(t, send(t, e, server.URL, one, one, one), "")
	if got := <-bodies + <-bodies; got != "[1][1,1]" {
		t.Errorf("got %s", got)
	}
	wantError(t, send(t, e, server.URL, Event{Value: []byte("123456")}), "too large")
	wantError(t, send(t, e, server.URL+"/moved", one), "302")
	wantError(t, send(t, testEnv("ca_file=ca.pem", server), server.URL, one), "credentials")
	wantError(t, send(t, testEnv("", nil), server.URL, one), "certificate")
}

func TestWebhookUsesProxy(t *testing.T) {
	requests := make(chan string, 1)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests <- r.Method + " " + r.Host
		w.WriteHeader(http.StatusBadGateway)
	}))
	defer proxy.Close()
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()

	e := testEnv("ca_file=ca.pem", server)
	e.Proxy = func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) }
	err := send(t, e, server.URL, Event{Value: []byte("1")})
	if len(requests) == 0 || <-requests != "CONNECT "+server.Listener.Addr().String() {
		t.Errorf("the proxy was not asked to connect to the webhook: %v", err)
	}
}

func TestKafka(t *testing.T) {
	server := httptest.NewTLSServer(nil) // only for its certificate
	server.Close()
	brokers := kfake.MustCluster(kfake.NumBrokers(1), kfake.SeedTopics(3, "p.t"), kfake.TLS(server.TLS),
		kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-256", "me", secret))
	t.Cleanup(brokers.Close)
	login := "ca_file=ca.pem\nmechanism=SCRAM-SHA-256\nusername=me\npassword=" + secret
	e, address := testEnv(login, server), "kafka+tls://"+brokers.ListenAddrs()[0]+"/p"
	one := Event{Topic: "t", Key: []byte("1"), Value: []byte("1"), RowKey: []byte("1"), Deletes: true}
	former, err := open(t, e, address)
	wantError(t, err, "")
	wantError(t, send(t, e, address, one), "")
	partition := partitionOf(one, 3, kgo.StickyKeyPartitioner(nil).ForTopic(""))
	if got := brokers.PartitionInfo("p.t", partition).HighWatermark; got != 3 {
		t.Errorf("the partition has %d records, want the event, a tombstone and the commit", got)
	}
	wantError(t, former.Send(t.Context(), []Event{one}), "Kafka")
	dropped, err := open(t, e, address)
	wantError(t, err, "")
	wantError(t, former.(Fencer).Fence(t.Context(), testProducers()), "")
	wantError(t, dropped.Send(t.Context(), []Event{one}), "Kafka")
	wantError(t, send(t, e, address, Event{Topic: "t", Value: make([]byte, 4<<10)}), "event as too large")
	wantError(t, send(t, testEnv(login+"x", server), address, one), "credentials")
	if !testing.Short() { // the client retries for seconds
		wantError(t, send(t, e, address, Event{Topic: "none"}), "topic p.none: the topic does not exist")
	}
}

// A control event must wait for the rows of its own transaction, and for those of earlier producers.
func TestControlEventsHaveOffsets(t *testing.T) {
	brokers := kfake.MustCluster(kfake.NumBrokers(2), kfake.SeedTopics(2, "p.t", "p.u", "p.other", "p.control"))
	t.Cleanup(brokers.Close)
	e, address := testEnv("", nil), "kafka://"+brokers.ListenAddrs()[0]+"/p"
	row := func(topic string) Event {
		return Event{Topic: topic, Key: []byte("1"), RowKey: []byte("1"), Value: []byte("1")}
	}
	control := func(covers ...string) Event {
		return Event{Topic: ControlTopic, Key: []byte("{}"), Value: []byte(`{"op":"x"}`), Covers: covers}
	}
	wantError(t, send(t, e, address, row("u")), "")
	wantError(t, send(t, e, address, control("none"), row("t"), row("t"), control("t", "t.static", "u")), "")

	reader, err := kgo.NewClient(kgo.SeedBrokers(brokers.ListenAddrs()...), kgo.ConsumeTopics("p.control"))
	wantError(t, err, "")
	defer reader.Close()
	for _, want := range []string{`{"op":"x","offsets":{}}`, `{"op":"x","offsets":{"p.t":[0,2],"p.u":[0,2]}}`} {
		got := reader.PollRecords(t.Context(), 1).Records()[0]
		if string(got.Value) != want || got.Partition != 0 {
			t.Errorf("partition %d has %s, want %s in the first", got.Partition, got.Value, want)
		}
	}
}

// claimedBefore is a feed that has written to some topics.
type claimedBefore struct {
	allPartitions
	names []string
}

func (c claimedBefore) Claimed() []string { return c.names }

// A control event must not leave out a topic that may have rows, only because the brokers cannot describe it.
func TestOffsetsOfUnavailableTopic(t *testing.T) {
	const complete = `{"offsets":{"p.t":[0]}}`
	for _, c := range []struct {
		cause   *kerr.Error
		claimed []string
		want    string
	}{
		{kerr.LeaderNotAvailable, nil, complete},
		{kerr.LeaderNotAvailable, []string{"p.t"}, complete},
		{kerr.UnknownServerError, nil, "UNKNOWN_SERVER_ERROR"},
		{kerr.TopicAuthorizationFailed, []string{"p.t"}, "allow writes"},
		{kerr.TopicAuthorizationFailed, nil, `{"offsets":{}}`},
		{kerr.InvalidTopicException, nil, `{"offsets":{}}`},
		{kerr.UnknownTopicOrPartition, []string{"p.t"}, `{"offsets":{}}`},
	} {
		brokers := kfake.MustCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "p.t"))
		t.Cleanup(brokers.Close)
		s, err := testEnv("", nil).Open(t.Context(), Options{URL: "kafka://" + brokers.ListenAddrs()[0] + "/p",
			Producers: testProducers(), EventBytesMax: 1 << 10, Claims: claimedBefore{names: c.claimed}})
		wantError(t, err, "")
		t.Cleanup(s.Close)
		brokers.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: "p.t", Err: c.cause})
		events, err := s.(*kafka).withOffsets(t.Context(), []Event{{Value: []byte("{}"), Covers: []string{"a", "t"}}})
		got := fmt.Sprint(err)
		if err == nil {
			got = strings.Replace(string(events[0].Value), "{,", "{", 1)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s with the claims %q gives %s, want %s", c.cause.Message, c.claimed, got, c.want)
		}
	}
}

func TestTombstoneHasVersion(t *testing.T) {
	s := &kafka{topics: map[string]claimedTopic{"t": {partitions: 1}},
		standard: kgo.StickyKeyPartitioner(nil).ForTopic("")}
	records := s.recordsOf([]Event{{Topic: "t", Version: "7", Deletes: true}})
	if h := records[1].Headers; len(h) != 1 || h[0].Key != "helenus.version" || string(h[0].Value) != "7" {
		t.Errorf("the tombstone has the headers %q", h)
	}
}

func TestProbe(t *testing.T) {
	brokers := kfake.MustCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "old.control"))
	t.Cleanup(brokers.Close)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); string(body) != "[]" || r.URL.Path == "/wrong" {
			w.WriteHeader(http.StatusNotFound)
		} else if r.URL.Path == "/strict" {
			w.WriteHeader(http.StatusBadRequest)
		}
	}))
	defer server.Close()
	kafka := "kafka://" + brokers.ListenAddrs()[0]
	for _, c := range []struct{ url, warning, err string }{
		{kafka + "/new", "", ""},
		{kafka + "/old", "cleanup.policy=compact", ""},
		{"kafka://127.0.0.1:1", "", "refused"},
		{server.URL, "", ""},
		{server.URL + "/strict", "", ""},
		{server.URL + "/wrong", "", "404"},
		{"http://127.0.0.1:1", "", "refused"},
	} {
		warnings, err := testEnv("", nil).Probe(t.Context(),
			Options{URL: c.url, Producers: testProducers(), EventBytesMax: 1 << 10})
		wantError(t, err, c.err)
		if got := strings.Join(warnings, ""); !strings.Contains(got, c.warning) || (got == "") != (c.warning == "") {
			t.Errorf("%s has the warnings %q, want %q", c.url, got, c.warning)
		}
	}
}

// The hashes are those in the tests of Kafka's Java client.
func TestStandardPartitioner(t *testing.T) {
	standard := kgo.StickyKeyPartitioner(nil).ForTopic("")
	for key, hash := range map[string]int32{"21": -973932308, "foobar": -790332482, "abc": 479470107} {
		e := Event{Key: []byte("with a schema"), RowKey: []byte(key)}
		if got, want := partitionOf(e, 1000, standard), hash&0x7fffffff%1000; got != want {
			t.Errorf("%q is in partition %d, want %d", key, got, want)
		}
	}
}

// TestHostileBroker checks that four bytes from a broker cannot make each lane allocate a huge response.
func TestHostileBroker(t *testing.T) {
	e := testEnv("", nil)
	e.Dial = func(context.Context, string) (net.Conn, error) {
		here, there := net.Pipe()
		go func() {
			defer there.Close()
			_, _ = there.Read(make([]byte, 4<<10))
			_, _ = there.Write([]byte{6, 0, 0, 0}) // 96 MiB
		}()
		return here, nil
	}
	_, err := open(t, e, "kafka://broker:9092")
	wantError(t, err, "invalid large response size")
}
