/* The optional compiled loop for DNS over UDP: one recvmmsg and one sendmmsg for each batch.
 *
 * It answers the most common cached queries itself, and passes all other packets to Python. It
 * has no cache of its own, but reads that of query_cache.py, so it can't serve anything outdated.
 *
 * `UdpServer._answer_one_by_one` and `Responder.respond` are the reference: both loops must send
 * the same bytes, and count the same. Run `make -C tests/lab fuzz-udp` after each change.
 *
 * Functions that return a PyObject return a new reference. They return NULL after an exception,
 * and also, without one, for "not cached".
 */

#define Py_LIMITED_API 0x030F0000
#include <Python.h>

#include <arpa/inet.h>
#include <errno.h>
#include <stdbool.h>
#include <string.h>
#include <sys/socket.h>

enum {
    BATCH_MAX = 64, /* as in server.py */
    HEADER_BYTES = 12,
    NAME_BYTES_MAX = 255,
    FIXED_BYTES = 16, /* after a name: its final zero, type, class, and OPT without options */
    SUBNET_BYTES = 11, /* the client subnet option of an IPv4 /24 */
};

/* A buffer and a reference that are released at the end of their scope. */
#define OWNED_BUFFER __attribute__((cleanup(PyBuffer_Release))) Py_buffer
#define OWNED __attribute__((cleanup(release))) PyObject *
static void release(PyObject **object) { Py_XDECREF(*object); }

/* The names of the attributes that are read. */
#define ATTRIBUTES(X) \
    X(cell) X(classes4) X(firsts4) X(heads) X(keys) X(names) X(opt) X(options_bytes) X(ready) \
    X(shift4) X(starts4) X(table) X(tail) X(variant)
#define DECLARE(name) static PyObject *attribute_##name;
ATTRIBUTES(DECLARE)
#define GET(object, name) PyObject_GetAttr(object, attribute_##name)

typedef struct {
    const char *data;
    Py_ssize_t size;
} Span;

typedef union {
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
} Peer;

/* See FastPath in responder.py. */
typedef struct {
    PyObject *shapes, *steered_type, *cookie_option;
    int records_subnets;
    Py_buffer cells;
} FastPath;

/* See `answer_batch`. */
typedef struct {
    FastPath fast;
    PyObject *respond, *limit;
} Server;

typedef struct {
    PyObject *wire, *source, *answer;
} Exchange;

/* Pointers into a query, or NULL for an option that it lacks. */
typedef struct {
    const char *subnet; /* the whole option */
    const char *cookie; /* the 8 bytes of the client cookie */
} Options;

/* Python objects */

static bool as_span(PyObject *bytes, Span *span)
{
    return bytes && PyBytes_AsStringAndSize(bytes, (char **)&span->data, &span->size) == 0;
}

/* Return an attribute that is a size or an index, or -1. */
static Py_ssize_t get_number(PyObject *object, PyObject *attribute)
{
    OWNED number = PyObject_GetAttr(object, attribute);
    return number ? PyLong_AsSsize_t(number) : -1;
}

static bool get_array(PyObject *object, PyObject *attribute, Py_buffer *buffer)
{
    OWNED array = PyObject_GetAttr(object, attribute);
    return array && PyObject_GetBuffer(array, buffer, PyBUF_SIMPLE) == 0;
}

/* Return `object.attribute.get(key)`. */
static PyObject *look_up(PyObject *object, PyObject *attribute, PyObject *key)
{
    if (!key)
        return NULL;
    OWNED dictionary = PyObject_GetAttr(object, attribute);
    return dictionary ? Py_XNewRef(PyDict_GetItemWithError(dictionary, key)) : NULL;
}

static PyObject *join(const Span *parts, int count)
{
    Py_ssize_t size = 0;
    for (int i = 0; i < count; i++)
        size += parts[i].size;
    PyObject *joined = PyBytes_FromStringAndSize(NULL, size);
    if (!joined)
        return NULL;
    char *next = PyBytes_AsString(joined);
    for (int i = 0; i < count; i++)
        next = mempcpy(next, parts[i].data, parts[i].size);
    return joined;
}

/* Cached answers. `end` is the offset of the final zero of the query's name. */

static PyObject *find_shape(const FastPath *fast, Span query, Py_ssize_t end)
{
    Span flags_and_counts = {query.data + 2, HEADER_BYTES - 2};
    Span after_name = {query.data + end, Py_MIN(query.size - end, FIXED_BYTES + 1)};
    OWNED key = join((Span[]){flags_and_counts, after_name}, 2);
    return key ? Py_XNewRef(PyDict_GetItemWithError(fast->shapes, key)) : NULL;
}

static PyObject *find_entry(PyObject *shape, Span query, Py_ssize_t end)
{
    char name[NAME_BYTES_MAX];
    Py_ssize_t size = end - HEADER_BYTES;
    if (size > NAME_BYTES_MAX)
        return NULL;
    for (Py_ssize_t i = 0; i < size; i++) {
        char byte = query.data[HEADER_BYTES + i];
        name[i] = byte >= 'A' && byte <= 'Z' ? byte + ('a' - 'A') : byte;
    }
    OWNED key = PyBytes_FromStringAndSize(name, size);
    return look_up(shape, attribute_names, key);
}

/* Return false if there is anything but one IPv4 /24 and one cookie of a usual length. */
static bool parse_options(const char *next, Py_ssize_t left, Options *options)
{
    while (left >= SUBNET_BYTES) {
        int size = 4 + (unsigned char)next[3];
        if (!options->subnet && !memcmp(next, "\0\x08\0\x07\0\x01\x18\0", 8))
            options->subnet = next;
        else if (!options->cookie && !memcmp(next, "\0\x0a\0", 3) && (size == 12 || size == 28))
            options->cookie = next + 4;
        else
            return false;
        if (size > left)
            return false;
        next += size;
        left -= size;
    }
    return left == 0;
}

/* `ClassTable.find` for an IPv4 address. */
static PyObject *find_class(PyObject *table, uint32_t address, char *scope)
{
    OWNED_BUFFER starts4 = {0};
    OWNED_BUFFER firsts4 = {0};
    OWNED_BUFFER classes = {0};
    Py_ssize_t shift = get_number(table, attribute_shift4);
    if (shift < 0 || !get_array(table, attribute_starts4, &starts4)
        || !get_array(table, attribute_firsts4, &firsts4)
        || !get_array(table, attribute_classes4, &classes))
        return NULL;

    /* A table may come from a damaged file, so its indexes are checked. */
    const uint32_t *starts = starts4.buf, *firsts = firsts4.buf;
    int64_t count = starts4.len / sizeof *starts;
    uint64_t block = (uint64_t)address >> shift;
    if (block + 1 >= firsts4.len / sizeof *firsts || classes.len != count * classes.itemsize)
        return NULL;
    int64_t index = firsts[block] ? firsts[block] - 1 : 0;
    int64_t end = firsts[block + 1];
    if (index >= end || end > count)
        return NULL;

    for (int64_t left = end - index; left > 1; left -= left / 2)
        index += starts[index + left / 2] <= address ? left / 2 : 0;

    /* The scope ends with the first bit that differs from the nearer neighbour of the interval. */
    int before = index ? __builtin_clz(address ^ (starts[index] - 1)) + 1 : 0;
    int after = index + 1 < count ? __builtin_clz(address ^ starts[index + 1]) + 1 : 0;
    *scope = Py_MAX(before, after);

    switch (classes.itemsize) {
    case 1: return PyLong_FromLong(((uint8_t *)classes.buf)[index]);
    case 2: return PyLong_FromLong(((uint16_t *)classes.buf)[index]);
    default: return NULL;
    }
}

/* Return `next(steered.ready[key])`. */
static PyObject *next_answer(PyObject *steered, PyObject *key)
{
    OWNED rotation = look_up(steered, attribute_ready, key);
    return rotation ? PyIter_Next(rotation) : NULL;
}

/* Return the cached answer for the client subnet option of an IPv4 /24. */
static PyObject *by_subnet(PyObject *steered, const unsigned char *option, char *scope)
{
    uint32_t unit = option[8] << 16 | option[9] << 8 | option[10];
    OWNED table = GET(steered, table);
    OWNED class_id = table && table != Py_None ? find_class(table, unit << 8, scope) : NULL;
    PyObject *answer = next_answer(steered, class_id);
    if (answer || !class_id || PyErr_Occurred())
        return answer;

    /* An answer that depends on a hash of the client is valid only for its /24. */
    *scope = Py_MAX(*scope, 24);
    OWNED key = Py_BuildValue("OI", class_id, unit);
    return next_answer(steered, key);
}

static PyObject *select_answer(
    const FastPath *fast, PyObject *entry, PyObject *source, Options options, char *scope)
{
    if ((PyObject *)Py_TYPE(entry) != fast->steered_type)
        return Py_NewRef(entry);
    if (options.subnet && fast->records_subnets)
        return NULL;
    if (options.subnet)
        return by_subnet(entry, (const unsigned char *)options.subnet, scope);
    OWNED key = look_up(entry, attribute_keys, source);
    return next_answer(entry, key);
}

static bool count_answer(const FastPath *fast, PyObject *answer)
{
    Py_ssize_t cell = get_number(answer, attribute_cell);
    if (cell < 0 || cell >= fast->cells.len / (Py_ssize_t)sizeof(int64_t))
        return false;
    ((int64_t *)fast->cells.buf)[cell]++;
    return true;
}

/* Join the query's ID, the cached header, the question, the cached records, and OPT. */
static PyObject *encode(
    PyObject *shape, PyObject *answer, Span query, Py_ssize_t end, Span subnet, Span cookie)
{
    Span head, tail, opt;
    Py_ssize_t variant = get_number(shape, attribute_variant);
    OWNED heads = variant < 0 ? NULL : GET(answer, heads);
    if (!heads || !as_span(PyTuple_GetItem(heads, variant), &head))
        return NULL;
    OWNED tail_bytes = GET(answer, tail);
    if (!as_span(tail_bytes, &tail))
        return NULL;
    OWNED opt_bytes = GET(shape, opt);
    if (!as_span(opt_bytes, &opt))
        return NULL;

    /* The last byte of an OPT record without options is replaced with their length. */
    char options_bytes = subnet.size + cookie.size;
    Span length = {&options_bytes, opt.size ? 1 : 0};
    opt.size -= length.size;

    Span id = {query.data, 2};
    Span question = {query.data + HEADER_BYTES, end + 5 - HEADER_BYTES};
    return join((Span[]){id, head, question, tail, opt, length, subnet, cookie}, 8);
}

static PyObject *respond_from_cache(const FastPath *fast, PyObject *wire, PyObject *source)
{
    Span query;
    if (!as_span(wire, &query) || query.size < HEADER_BYTES + 5)
        return NULL;
    /* The type and the class follow the name, so it can't end in the last four bytes. */
    const char *zero = memchr(query.data + HEADER_BYTES, 0, query.size - HEADER_BYTES - 4);
    if (!zero)
        return NULL;
    Py_ssize_t end = zero - query.data;

    OWNED shape = find_shape(fast, query, end);
    OWNED entry = shape ? find_entry(shape, query, end) : NULL;
    if (!entry)
        return NULL;

    Options options = {NULL, NULL};
    Py_ssize_t options_bytes = Py_MAX(0, query.size - end - FIXED_BYTES);
    if (options_bytes != get_number(shape, attribute_options_bytes))
        return NULL;
    if (options_bytes && !parse_options(zero + FIXED_BYTES, options_bytes, &options))
        return NULL;

    char scope = 0;
    OWNED answer = select_answer(fast, entry, source, options, &scope);
    if (!answer || !count_answer(fast, answer))
        return NULL;

    char echo[SUBNET_BYTES];
    Span subnet = {"", 0};
    if (options.subnet) {
        memcpy(echo, options.subnet, SUBNET_BYTES);
        echo[7] = scope;
        subnet = (Span){echo, SUBNET_BYTES};
    }

    OWNED cookie_bytes = NULL;
    Span cookie = {"", 0};
    if (options.cookie) {
        cookie_bytes = PyObject_CallFunction(fast->cookie_option, "y#O", options.cookie,
                                             (Py_ssize_t)8, source);
        if (!as_span(cookie_bytes, &cookie))
            return NULL;
    }
    return encode(shape, answer, query, end, subnet, cookie);
}

/* Batches */

static PyObject *address_text(const Peer *peer)
{
    char text[INET6_ADDRSTRLEN];
    if (peer->v6.sin6_family == AF_INET6)
        return PyUnicode_FromString(inet_ntop(AF_INET6, &peer->v6.sin6_addr, text, sizeof text));

    /* inet_ntop would use sprintf, which is slow. */
    const unsigned char *octets = (const unsigned char *)&peer->v4.sin_addr;
    int size = 0;
    for (int i = 0; i < 4; i++) {
        if (octets[i] >= 100)
            text[size++] = '0' + octets[i] / 100;
        if (octets[i] >= 10)
            text[size++] = '0' + octets[i] / 10 % 10;
        text[size++] = '0' + octets[i] % 10;
        text[size++] = '.';
    }
    return PyUnicode_FromStringAndSize(text, size - 1);
}

/* Call `respond` with the peer in the form that `socket.recvfrom` returns. */
static PyObject *respond_in_python(PyObject *respond, const Exchange *exchange, const Peer *peer)
{
    PyObject *wire = exchange->wire, *source = exchange->source;
    if (peer->v6.sin6_family != AF_INET6)
        return PyObject_CallFunction(respond, "O(Oi)", wire, source, ntohs(peer->v4.sin_port));
    return PyObject_CallFunction(respond, "O(OiII)", wire, source, ntohs(peer->v6.sin6_port),
                                 ntohl(peer->v6.sin6_flowinfo), peer->v6.sin6_scope_id);
}

/* Return the answer to a packet, or None. */
static PyObject *answer_packet(const Server *server, const Exchange *exchange, const Peer *peer)
{
    PyObject *wire = exchange->wire, *source = exchange->source;
    OWNED answer = respond_from_cache(&server->fast, wire, source);
    if (!answer && !PyErr_Occurred())
        answer = respond_in_python(server->respond, exchange, peer);

    /* Smaller answers are never limited: see FREE_FACTOR in floods/rate_limit.py. */
    if (answer && PyBytes_Check(answer) && PyBytes_Size(answer) > 3 * PyBytes_Size(wire) + 56)
        return PyObject_CallFunctionObjArgs(server->limit, wire, answer, source, NULL);
    return Py_XNewRef(answer);
}

/* Return the number of messages that the socket refused. sendmmsg stops at each of them. */
static int send_all(int fd, struct mmsghdr *messages, int count)
{
    int unsent = 0;
    for (int next = 0; next < count;) {
        int sent = sendmmsg(fd, messages + next, count - next, MSG_DONTWAIT);
        unsent += sent <= 0;
        next += Py_MAX(sent, 1);
    }
    return unsent;
}

static PyObject *serve(const Server *server, int fd, char *buffer, Py_ssize_t packet_bytes)
{
    Peer peers[BATCH_MAX];
    struct iovec packets[BATCH_MAX];
    struct mmsghdr messages[BATCH_MAX];
    for (int i = 0; i < BATCH_MAX; i++) {
        packets[i] = (struct iovec){buffer + i * packet_bytes, packet_bytes};
        messages[i].msg_hdr = (struct msghdr){
            .msg_name = &peers[i], .msg_namelen = sizeof(Peer),
            .msg_iov = &packets[i], .msg_iovlen = 1};
    }
    int received = recvmmsg(fd, messages, BATCH_MAX, MSG_DONTWAIT, NULL);
    if (received <= 0)
        return PyErr_SetFromErrno(PyExc_OSError);

    Exchange exchanges[BATCH_MAX];
    PyObject *error_type = NULL, *error = NULL, *traceback = NULL;
    int answered = 0;
    for (int i = 0; i < received; i++) {
        Exchange *exchange = &exchanges[i];
        exchange->wire = PyBytes_FromStringAndSize(packets[i].iov_base, messages[i].msg_len);
        exchange->source = exchange->wire ? address_text(&peers[i]) : NULL;
        exchange->answer = exchange->source ? answer_packet(server, exchange, &peers[i]) : NULL;
        if (exchange->answer == Py_None)
            continue;

        Span answer;
        if (as_span(exchange->answer, &answer)) {
            packets[i] = (struct iovec){(void *)answer.data, answer.size};
            messages[answered++] = messages[i];
        } else if (!error_type) {
            /* Raised at the end, so that one packet doesn't cost the others their answers. */
            PyErr_Fetch(&error_type, &error, &traceback);
        } else {
            PyErr_Clear();
        }
    }

    int unsent = send_all(fd, messages, answered);
    Exchange last = exchanges[received - 1];
    PyObject *result = NULL;
    if (error_type)
        PyErr_Restore(error_type, error, traceback);
    else
        result = Py_BuildValue("ii(OOO)", received, unsent, last.wire, last.answer, last.source);

    for (int i = 0; i < received; i++) {
        Py_XDECREF(exchanges[i].wire);
        Py_XDECREF(exchanges[i].source);
        Py_XDECREF(exchanges[i].answer);
    }
    return result;
}

PyDoc_STRVAR(answer_batch_doc,
    "answer_batch(fd, buffer, packet_bytes, fast_path, respond, limit)\n\n"
    "Read up to `packet_bytes` of up to 64 packets into `buffer`, and answer them.\n"
    "`respond(wire, peer)` returns the answer to a packet that isn't cached, or None.\n"
    "`limit(wire, answer, source)` returns what to send in place of a large answer.\n"
    "Return the numbers of packets and of unsent answers, and the last (wire, answer, source).\n"
    "Raises OSError if no packet can be read.");

static PyObject *answer_batch(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    int fd;
    Py_buffer buffer;
    Py_ssize_t packet_bytes;
    Server server;
    FastPath *fast = &server.fast;
    PyObject *result = NULL;
    if (!PyArg_ParseTuple(arguments, "iw*n(OOOpw*)OO", &fd, &buffer, &packet_bytes, &fast->shapes,
                          &fast->steered_type, &fast->cookie_option, &fast->records_subnets,
                          &fast->cells, &server.respond, &server.limit))
        return NULL;

    if (packet_bytes < 1 || packet_bytes > buffer.len / BATCH_MAX)
        PyErr_SetString(PyExc_ValueError, "the buffer is too small for a batch");
    else
        result = serve(&server, fd, buffer.buf, packet_bytes);
    PyBuffer_Release(&fast->cells);
    PyBuffer_Release(&buffer);
    return result;
}

static PyMethodDef methods[] = {{"answer_batch", answer_batch, METH_VARARGS, answer_batch_doc}, {0}};
static PyModuleDef definition = {
    PyModuleDef_HEAD_INIT, .m_name = "_speedups", .m_size = -1, .m_methods = methods};

PyMODINIT_FUNC PyInit__speedups(void)
{
#define INTERN(name) if (!(attribute_##name = PyUnicode_InternFromString(#name))) return NULL;
    ATTRIBUTES(INTERN)
    OWNED module = PyModule_Create(&definition);
    if (!module || PyModule_AddStringConstant(module, "SOURCE_SHA256", SOURCE_SHA256) < 0)
        return NULL;
    return Py_NewRef(module);
}
