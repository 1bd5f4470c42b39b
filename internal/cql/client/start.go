package client

import (
	"fmt"

	"helenus"
	"helenus/internal/cql/proto"
)

// start performs the handshake synchronously, before the reader and writer goroutines run.
func (c *Conn) start() error {
	req := proto.Request{Header: proto.Header{Op: proto.OpStartup}, Options: []proto.Option{
		{Key: proto.OptionCQLVersion, Value: "3.0.0"},
	}}
	if c.cfg.DriverName != "" {
		req.Options = append(req.Options, proto.Option{Key: proto.OptionDriverName, Value: c.cfg.DriverName})
	}
	if c.cfg.ThrowOnOverload {
		req.Options = append(req.Options, proto.Option{Key: proto.OptionThrowOnOverload, Value: "1"})
	}

	compression := ""
	switch c.cfg.Compression {
	case proto.CompressLZ4:
		compression = "lz4"
	case proto.CompressSnappy:
		compression = "snappy"
	}
	if compression != "" {
		req.Options = append(req.Options, proto.Option{Key: proto.OptionCompression, Value: compression})
	}

	// In v4, Cassandra already compresses its response to STARTUP, so the decoder must know the algorithm now.
	c.dec.SetCompression(c.cfg.Compression)
	var resp proto.Response
	if err := c.roundTrip(&req, &resp); err != nil {
		return err
	}

	s := proto.Startup{Compression: c.cfg.Compression}
	c.dec.SetVersion(c.version)
	c.dec.SetFraming(s.Framing(c.version))
	c.w.SetFraming(s.Framing(c.version))
	c.w.SetCompression(c.cfg.Compression)

	if resp.Op == proto.OpReady {
		return nil
	}
	if resp.Op != proto.OpAuthenticate {
		return fmt.Errorf("unexpected %s in response to STARTUP", resp.Op)
	}
	return c.authenticate(resp.Authenticator)
}

// authenticate performs SASL PLAIN authentication, with an empty authorization identity.
func (c *Conn) authenticate(class string) error {
	if c.cfg.Username == "" {
		return helenus.Errorf(helenus.CodeBadCredentials, "the node requires a username and password (%s)", class)
	}
	req := proto.Request{Header: proto.Header{Op: proto.OpAuthResponse},
		Token: []byte("\x00" + c.cfg.Username + "\x00" + c.cfg.Password)}
	var resp proto.Response
	if err := c.roundTrip(&req, &resp); err != nil {
		return err
	}
	if resp.Op != proto.OpAuthSuccess {
		return fmt.Errorf("unexpected %s in response to AUTH_RESPONSE", resp.Op)
	}
	return nil
}

// roundTrip sends one request and reads its response.
func (c *Conn) roundTrip(req *proto.Request, resp *proto.Response) error {
	c.w.End(req.AppendBody(c.w.Begin(req.HeaderFor(c.version, 0)), c.version), nil)
	if _, err := c.nc.Write(c.w.Take(nil)); err != nil {
		return err
	}
	for {
		e, ok, perr := c.dec.Next()
		if perr != nil {
			return perr
		}
		if !ok {
			n, err := c.nc.Read(c.dec.Buffer())
			c.dec.Fill(n)
			if n == 0 && err != nil {
				return err
			}
			continue
		}
		if err := resp.Decode(e); err != nil {
			return err
		}
		if resp.Err != nil {
			return resp.Err
		}
		return nil
	}
}
