package proto

// AppendBody appends the body of the request in protocol version v, including any custom payload. Use HeaderFor to get
// the matching header.
func (re *Request) AppendBody(dst []byte, v Version) []byte {
	if re.Payload.Len() > 0 && v >= V4 {
		dst = append(dst, re.Payload...)
	}
	switch re.Op {
	case OpStartup:
		dst = appendU16(dst, len(re.Options))
		for _, o := range re.Options {
			dst = appendString(appendString(dst, o.Key), o.Value)
		}
	case OpQuery:
		dst = re.Params.append(appendLong(dst, re.Text), v)
	case OpPrepare:
		dst = re.appendPrepare(dst, v)
	case OpExecute:
		dst = appendString(dst, re.ID)
		if v >= V5 {
			dst = appendString(dst, re.ResultID)
		}
		dst = re.Params.append(dst, v)
	case OpBatch:
		dst = re.appendBatch(dst, v)
	case OpRegister:
		dst = appendStrings(dst, re.Events)
	case OpAuthResponse:
		dst = appendBytes(dst, re.Token)
	}
	return dst
}

// HeaderFor returns the header of the request on a stream.
func (re *Request) HeaderFor(v Version, stream int16) Header {
	h := Header{Version: v, Flags: re.Flags & FlagTracing, Stream: stream, Op: re.Op}
	if re.Payload.Len() > 0 && v >= V4 {
		h.Flags |= FlagPayload
	}
	return h
}

func (re *Request) appendPrepare(dst []byte, v Version) []byte {
	dst = appendLong(dst, re.Text)
	switch {
	case v < V5:
		return dst
	case re.Keyspace == nil:
		return appendI32(dst, 0)
	}
	return appendString(appendI32(dst, prepareKeyspace), re.Keyspace)
}

func (re *Request) appendBatch(dst []byte, v Version) []byte {
	dst = append(dst, byte(re.BatchType))
	dst = appendU16(dst, len(re.Batch))
	for i := range re.Batch {
		it := &re.Batch[i]
		if it.ID != nil {
			dst = appendString(append(dst, 1), it.ID)
		} else {
			dst = appendLong(append(dst, 0), it.Text)
		}
		dst = appendU16(dst, len(it.Values))
		for _, val := range it.Values {
			dst = appendValue(dst, val)
		}
	}
	return re.Params.append(dst, v)
}

// flags returns the flags to encode: those implied by the fields plus those that the caller set.
func (p *Params) flags() ParamFlags {
	f := p.Flags & (ParamSkipMetadata | ParamSerial | ParamTimestamp | ParamNow)
	if len(p.Values) > 0 {
		f |= ParamValues
		if len(p.Names) > 0 {
			f |= ParamNames
		}
	}
	if p.PageSize > 0 {
		f |= ParamPageSize
	}
	if p.PagingState != nil {
		f |= ParamPagingState
	}
	if p.Keyspace != nil {
		f |= ParamKeyspace
	}
	return f
}

func (p *Params) append(dst []byte, v Version) []byte {
	f := p.flags()
	dst = appendConsistency(dst, p.Consistency)
	if v.flagWidth() == 4 {
		dst = appendI32(dst, int(f))
	} else {
		f &^= ParamKeyspace | ParamNow
		dst = append(dst, byte(f))
	}

	if f&ParamValues != 0 {
		dst = appendU16(dst, len(p.Values))
		for i, val := range p.Values {
			if f&ParamNames != 0 {
				dst = appendString(dst, p.Names[i])
			}
			dst = appendValue(dst, val)
		}
	}
	if f&ParamPageSize != 0 {
		dst = appendI32(dst, int(p.PageSize))
	}
	if f&ParamPagingState != 0 {
		dst = appendBytes(dst, p.PagingState)
	}
	if f&ParamSerial != 0 {
		dst = appendConsistency(dst, p.Serial)
	}
	if f&ParamTimestamp != 0 {
		dst = appendI64(dst, int64(p.Timestamp))
	}
	if f&ParamKeyspace != 0 {
		dst = appendString(dst, p.Keyspace)
	}
	if f&ParamNow != 0 {
		dst = appendI32(dst, int(p.Now))
	}
	return dst
}
