package awsapi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus/internal/bucket"
	"helenus/internal/test/buckettest"
	"helenus/internal/test/peer"
	"helenus/internal/test/testenv"
)

func TestConformance(t *testing.T) {
	f := new(fakeS3)
	buckettest.Run(t, f.open(t, time.Minute), fakePartBytes)
	if f.created == 0 || len(f.uploads) > 0 {
		t.Errorf("%d of %d multipart uploads were neither completed nor aborted", len(f.uploads), f.created)
	}
}

func TestSeaweedFS(t *testing.T) {
	const partBytes = 5 << 20 // S3's minimum
	store := peer.StartSeaweed(t, "127.0.0.1")
	setEnvironment(t, store.Environ()...)
	buckettest.Run(t, openAt(t, store.URL("prefix"), time.Minute, partBytes), partBytes)

	put := func(url string) error {
		return openAt(t, url, time.Minute, partBytes).Put(t.Context(), "a", strings.NewReader("x"))
	}
	t.Setenv("AWS_SECRET_ACCESS_KEY", "wrong")
	if err := put(store.URL("prefix")); !errors.Is(err, bucket.ErrDenied) {
		t.Errorf("with wrong credentials: got %v", err)
	}
}

func TestErrors(t *testing.T) {
	for _, c := range []struct {
		status       int
		code, remedy string
		want         error
	}{
		{404, "NoSuchBucket", "create the bucket", bucket.ErrNoBucket},
		{403, "SignatureDoesNotMatch", "AWS_SECRET_ACCESS_KEY", bucket.ErrDenied},
		{403, "RequestTimeTooSkewed", "clock", bucket.ErrDenied},
		{403, "AccessDenied", "s3:PutObject", bucket.ErrDenied},
		{403, "InvalidObjectState", "aws s3api restore-object", bucket.ErrArchived},
		{503, "SlowDown", "throttles", bucket.ErrUnreachable},
		{429, "TooManyRequests", "throttles", bucket.ErrUnreachable},
		{500, "InternalError", "InternalError", bucket.ErrUnreachable},
		{403, "QuotaExceeded", "raise its quota", bucket.ErrFull},
		{507, "XMinioStorageFull", "free some space", bucket.ErrFull},
	} {
		f := &fakeS3{intercept: func(w http.ResponseWriter, _ *http.Request) bool {
			refuse(w, c.status, c.code)
			return true
		}}
		b := f.open(t, time.Minute)
		_, getErr := b.Get(t.Context(), "a")
		for _, err := range []error{b.Put(t.Context(), "a", strings.NewReader("x")), getErr} {
			if !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.remedy) ||
				!strings.Contains(err.Error(), "s3://b/prefix/a") {
				t.Errorf("%s: got %v", c.code, err)
			}
		}
	}
	setEnvironment(t)
	if err := openAt(t, "s3://b", time.Minute, 1).Delete(t.Context(), "a"); !errors.Is(err, bucket.ErrDenied) {
		t.Errorf("without credentials: got %v", err)
	}
}

// TestUnreachable uses a port that accepts connections and never responds, and then one that refuses them.
func TestUnreachable(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	setEnvironment(t, "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret")
	b := openAt(t, "s3://b?endpoint=http://"+silent.Addr().String(), 30*time.Millisecond, fakePartBytes)
	for range 2 {
		if err := b.Put(t.Context(), "a", strings.NewReader("x")); !errors.Is(err, bucket.ErrUnreachable) {
			t.Errorf("got %v, want ErrUnreachable", err)
		}
		silent.Close()
	}
}

// TestTransientFailures puts an object into a bucket of another region, which also fails every other request.
func TestTransientFailures(t *testing.T) {
	var requests int64
	f := &fakeS3{intercept: func(w http.ResponseWriter, r *http.Request) bool {
		switch requests++; {
		case !strings.Contains(r.Header.Get("Authorization"), "/eu-west-1/"):
			w.Header().Set("X-Amz-Bucket-Region", "eu-west-1")
			refuse(w, http.StatusMovedPermanently, "PermanentRedirect")
		case requests%2 == 0:
			refuse(w, http.StatusServiceUnavailable, "SlowDown")
		default:
			return false
		}
		return true
	}}
	var counters bucket.Counters
	data := buckettest.Data(2 * fakePartBytes)
	if err := bucket.Counted(f.open(t, time.Minute), &counters).Put(t.Context(), "a",
		bytes.NewReader(data)); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(f.objects["prefix/a"], data) || requests != 9 || counters.Requests.Load() != requests {
		t.Errorf("stored %d bytes with %d requests, of which %d were counted; want %d bytes with 9",
			len(f.objects["prefix/a"]), requests, counters.Requests.Load(), len(data))
	}
}

func TestCanceledUploadIsAborted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	f := &fakeS3{intercept: func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Query().Get("partNumber") == "2" {
			cancel()
		}
		return false
	}}
	err := f.open(t, time.Minute).Put(ctx, "a", bytes.NewReader(make([]byte, 3*fakePartBytes)))
	if !errors.Is(err, context.Canceled) || len(f.uploads) > 0 {
		t.Errorf("got %v, and %d uploads remain", err, len(f.uploads))
	}
}

// cutWriter breaks the connection after some bytes of the body.
type cutWriter struct {
	http.ResponseWriter
	left int
}

func (c *cutWriter) Write(p []byte) (int, error) {
	n, err := c.ResponseWriter.Write(p[:min(len(p), c.left)])
	c.left -= n
	if n < len(p) {
		c.ResponseWriter.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	}
	return n, err
}

func TestDownloadResumes(t *testing.T) {
	data := buckettest.Data(10000)
	for name, c := range map[string]struct {
		bytesPerRequest int
		before          func(r *http.Request, object []byte)
		want            string
	}{
		"progress":    {1000, func(*http.Request, []byte) {}, ""},
		"no progress": {0, func(*http.Request, []byte) {}, "keeps breaking"},
		"replaced":    {1000, func(_ *http.Request, object []byte) { object[0]++ }, "cannot resume"},
		"no ranges":   {1000, func(r *http.Request, _ []byte) { r.Header.Del("Range") }, "cannot resume"},
	} {
		inner := &fakeS3{objects: map[string][]byte{"prefix/a": bytes.Clone(data)}}
		f := &fakeS3{intercept: func(w http.ResponseWriter, r *http.Request) bool {
			c.before(r, inner.objects["prefix/a"])
			inner.ServeHTTP(&cutWriter{w, c.bytesPerRequest}, r)
			return true
		}}
		got, err := buckettest.Read(t.Context(), f.open(t, time.Minute), "a")
		if (err == nil && (c.want != "" || !bytes.Equal(got, data))) ||
			(err != nil && (c.want == "" || !strings.Contains(err.Error(), c.want))) {
			t.Errorf("%s: got %d bytes and error %v, want %q", name, len(got), err, c.want)
		}
	}
}

// A listing has hundreds of pages, and must not fail because one of them is cut off.
func TestListingRepeatsPageThatWasCutOff(t *testing.T) {
	for _, pages := range []int{2, 8} {
		inner := &fakeS3{objects: map[string][]byte{}}
		for i := range 2 * pages {
			inner.objects[fmt.Sprint("prefix/", i)] = nil
		}
		var requests atomic.Int64
		f := &fakeS3{intercept: func(w http.ResponseWriter, r *http.Request) bool {
			if requests.Add(1)%2 == 1 {
				w = &cutWriter{w, 20}
			}
			inner.ServeHTTP(w, r)
			return true
		}}
		listed := 0
		err := f.open(t, time.Minute).List(t.Context(), "", "", func(bucket.Object) error {
			listed++
			return nil
		})
		if err != nil || listed != 2*pages || requests.Load() != int64(2*pages) {
			t.Errorf("%d pages: listed %d objects with %d requests: %v", pages, listed, requests.Load(), err)
		}
	}
}

// Pruning deletes the SSTables of the manifests that a listing lacks, so an empty response must not end a listing.
func TestListingDoesNotEndAtEmptyResponse(t *testing.T) {
	f := &fakeS3{intercept: func(_ http.ResponseWriter, r *http.Request) bool {
		return r.URL.Query().Has("continuation-token")
	}}
	b := f.open(t, time.Minute)
	for i := range 6 {
		f.objects[fmt.Sprint("prefix/", i)] = nil
	}
	listed := 0
	err := b.List(t.Context(), "", "", func(bucket.Object) error {
		listed++
		return nil
	})
	if !errors.Is(err, bucket.ErrUnreachable) {
		t.Errorf("listed %d of %d objects: got %v, want ErrUnreachable", listed, len(f.objects), err)
	}
}

// A request without a token would begin the listing again, without end.
func TestListingFailsIfLaterPageLacksToken(t *testing.T) {
	f := &fakeS3{intercept: func(w http.ResponseWriter, r *http.Request) bool {
		later := r.URL.Query().Has("continuation-token")
		if later {
			fmt.Fprint(w, "<R><IsTruncated>true</IsTruncated></R>")
		}
		return later
	}}
	b := f.open(t, time.Minute)
	for i := range 6 {
		f.objects[fmt.Sprint("prefix/", i)] = nil
	}
	seen := map[string]bool{}
	err := b.List(t.Context(), "", "", func(o bucket.Object) error {
		if seen[o.Name] {
			t.Fatalf("%s is listed twice", o.Name)
		}
		seen[o.Name] = true
		return nil
	})
	if err == nil {
		t.Errorf("listed %d of %d objects without an error", len(seen), len(f.objects))
	}
}

func TestLargeUploadHasEqualParts(t *testing.T) {
	testenv.Slow(t)
	f := new(fakeS3)
	b := f.open(t, time.Minute)
	b.limits.partBytesMin = 1
	data := buckettest.Data(partCountMax + 1)
	if err := b.Put(t.Context(), "a", bytes.NewReader(data), bucket.Expecting(partCountMax)); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(f.objects["prefix/a"], data) {
		t.Errorf("stored %d of %d bytes", len(f.objects["prefix/a"]), len(data))
	}
}

// An outage that outlasts the SDK's three attempts must neither fail an upload nor repeat its earlier parts.
func TestUploadKeepsItsParts(t *testing.T) {
	for name, fail := range map[string]func(http.ResponseWriter){
		"throttled":    func(w http.ResponseWriter) { refuse(w, http.StatusServiceUnavailable, "SlowDown") },
		"server error": func(w http.ResponseWriter) { refuse(w, http.StatusInternalServerError, "InternalError") },
		"reset":        func(http.ResponseWriter) { panic(http.ErrAbortHandler) },
	} {
		requests := map[string]int{} // by part; the completion has none
		f := &fakeS3{intercept: func(w http.ResponseWriter, r *http.Request) bool {
			if !r.URL.Query().Has("uploadId") {
				return false
			}
			part := r.URL.Query().Get("partNumber")
			requests[part]++
			fails := part != "1" && requests[part] <= 7
			if fails {
				fail(w)
			}
			return fails
		}}
		b := f.open(t, time.Minute)
		b.limits.multipartRetry = time.Minute
		data := buckettest.Data(2 * fakePartBytes)
		err := b.Put(t.Context(), "a", bytes.NewReader(data))
		if err != nil || !bytes.Equal(f.objects["prefix/a"], data) || requests["1"] != 1 {
			t.Errorf("%s: the requests by part are %v: %v", name, requests, err)
		}
	}
}

func TestListingOutlastsThrottling(t *testing.T) {
	refusals := 0
	f := &fakeS3{intercept: func(w http.ResponseWriter, r *http.Request) bool {
		if !r.URL.Query().Has("continuation-token") || refusals == 7 {
			return false
		}
		refusals++
		refuse(w, http.StatusServiceUnavailable, "SlowDown")
		return true
	}}
	b := f.open(t, time.Minute)
	b.limits.busyRetry = time.Minute
	for i := range 4 {
		f.objects[fmt.Sprint("prefix/", i)] = nil
	}
	listed := 0
	err := b.List(t.Context(), "", "", func(bucket.Object) error {
		listed++
		return nil
	})
	if err != nil || listed != 4 {
		t.Errorf("listed %d of 4 objects: %v", listed, err)
	}
}

// The keys in the credentials file are renewed between two parts of an upload.
func TestRenewedCredentials(t *testing.T) {
	file := filepath.Join(t.TempDir(), "credentials")
	valid := ""
	renew := func(id string) {
		valid = id
		text := "[default]\naws_access_key_id=" + id + "\naws_secret_access_key=secret\n"
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Error(err)
		}
	}
	f := &fakeS3{intercept: func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Query().Get("partNumber") == "2" {
			renew("second")
		}
		isExpired := !strings.Contains(r.Header.Get("Authorization"), "Credential="+valid+"/")
		if isExpired {
			refuse(w, http.StatusBadRequest, "ExpiredToken")
		}
		return isExpired
	}}
	url := f.open(t, time.Minute).url.String()
	setEnvironment(t)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	b := openAt(t, url, time.Minute, fakePartBytes)
	for _, state := range []string{"is missing", "has just appeared"} {
		if err := b.Delete(t.Context(), "a"); !errors.Is(err, bucket.ErrDenied) {
			t.Fatalf("if the file %s: got %v", state, err)
		}
		renew("first")
	}

	data := buckettest.Data(2 * fakePartBytes)
	if err := b.Put(t.Context(), "a", bytes.NewReader(data)); err != nil || !bytes.Equal(f.objects["prefix/a"], data) {
		t.Errorf("stored %d of %d bytes: %v", len(f.objects["prefix/a"]), len(data), err)
	}
}

func TestStorageClasses(t *testing.T) {
	for _, c := range []struct {
		class         storageClass
		mayBeArchived bool
	}{
		{storageClass{name: "STANDARD_IA"}, false},
		{storageClass{name: "GLACIER_IR"}, false},
		{storageClass{name: "GLACIER", isArchived: true}, true},
		{storageClass{name: "DEEP_ARCHIVE", isArchived: true}, true},
		{storageClass{name: "GLACIER"}, true}, // it has been retrieved
		{storageClass{name: "INTELLIGENT_TIERING", ageDays: 30}, false},
		{storageClass{name: "INTELLIGENT_TIERING", ageDays: 90}, true},
		{storageClass{name: "INTELLIGENT_TIERING", ageDays: 90, isArchived: true}, true},
	} {
		f := new(fakeS3)
		b := f.open(t, time.Minute)
		f.objects["prefix/a"] = []byte("content")
		f.classes["prefix/a"] = c.class

		var listed bucket.Object
		err := b.List(t.Context(), "", "", func(o bucket.Object) error {
			listed = o
			return nil
		})
		if err != nil || listed.MayBeArchived != c.mayBeArchived {
			t.Errorf("%+v: listed %+v, %v", c.class, listed, err)
		}

		var want error
		if c.class.isArchived {
			want = bucket.ErrArchived
		}
		if err := b.Probe(t.Context(), "a"); !errors.Is(err, want) {
			t.Errorf("%+v: the probe returned %v", c.class, err)
		}
		if c.class.name == "INTELLIGENT_TIERING" && f.classes["prefix/a"].isRead {
			t.Error("the probe has read the object, which moves it to the most expensive tier")
		}
	}
}

func TestBucketIsFirstSoughtInTheInstancesRegion(t *testing.T) {
	signatures := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasSuffix(r.URL.Path, "/api/token"):
			w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
			fmt.Fprint(w, "token")
		case strings.HasSuffix(r.URL.Path, "/instance-identity/document"):
			fmt.Fprint(w, `{"region": "us-gov-west-1"}`)
		default:
			signatures <- r.Header.Get("Authorization")
		}
	}))
	defer server.Close()
	setEnvironment(t, "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret", "AWS_ENDPOINT_URL="+server.URL,
		"AWS_EC2_METADATA_SERVICE_ENDPOINT="+server.URL)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "false")
	if err := openAt(t, "s3://b/prefix", time.Minute, fakePartBytes).Delete(t.Context(), "x"); err != nil {
		t.Fatal(err)
	}
	if signature := <-signatures; !strings.Contains(signature, "/us-gov-west-1/s3/") {
		t.Errorf("signed as %s", signature)
	}
}
