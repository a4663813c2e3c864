"""Splits cloud-init's user data into its parts, and loads their YAML. Prints them as JSON for user-data.ts.

It uses the libraries that cloud-init uses, since no other YAML parser accepts the same files as PyYAML.
usage: user-data-parts.py FILE KEY...    Of each configuration, only these keys are printed.
"""
import email
import gzip
import json
import re
import sys

try:
    import yaml
except ImportError:
    sys.exit("PyYAML is missing: install the package python3-yaml, or python3-pyyaml on RHEL")

# By the start of the content. The first match counts.
HEADERS = {
    "#cloud-config-archive": "text/cloud-config-archive",
    "#cloud-config-jsonp": "text/cloud-config-jsonp",
    "#cloud-config": "text/cloud-config",
    "#cloud-boothook": "text/cloud-boothook",
    "#include": "text/x-include-url",
    "#part-handler": "text/part-handler",
    "## template: jinja": "text/jinja2",
    "#!": "text/x-shellscript",
}
SNIFFED_TYPES = ("text/plain", "text/x-not-multipart", "text/x-shellscript")
GZIP_TYPES = re.compile(r"application/(x-)?(gzip(ped|-compressed)?|gunzip|compress(ed)?)")
MIME_SCAN_BYTES = 4096
# Enough for the keys of a user in a list of users. Aliases can make a value endless.
PRINTED_LEVELS = 4
# More than the largest user data has. Each line with a merge key can double their number.
PAIRS_MAX = 1 << 20


class Loader(yaml.SafeLoader):
    """cloud-init also accepts the tag of Python 2's strings."""

    pairs = 0

    def flatten_mapping(self, node):
        super().flatten_mapping(node)
        self.pairs += len(node.value)
        if self.pairs > PAIRS_MAX:
            raise MemoryError


Loader.add_constructor("tag:yaml.org,2002:python/unicode", Loader.construct_scalar)


def type_by_header(text, fallback):
    start = text.lstrip().lower()
    return next((kind for header, kind in HEADERS.items() if start.startswith(header)), fallback)


def load(text, root, root_name):
    """Returns the value, and None or why cloud-init discards it."""
    if re.search("[\udc80-\udcff]", text):
        return None, {"why": "it is not UTF-8, or it is in a MIME message and needs Base64 for what is not ASCII"}
    try:
        value = yaml.load(text, Loader)
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark
        why = ", ".join(words for words in (error.context, error.problem) if words)
        return None, {"why": f"it is not YAML: {why[:200]}", "line": mark.line + 1, "column": mark.column + 1}
    except MemoryError:
        raise
    except RecursionError:
        return None, {"why": "its YAML is nested too deeply"}
    except Exception as error:
        # A value such as the date 2024-13-45 raises one of Python's own errors.
        return None, {"why": f"it is not YAML: {str(error).splitlines()[0][:200]}"}
    if value is not None and not isinstance(value, root):
        return None, {"why": f"its YAML is not a {root_name}"}
    return value, None


def printable(value, levels):
    if isinstance(value, dict):
        return {str(key): printable(one, levels - 1) for key, one in value.items() if levels > 0}
    if isinstance(value, list):
        return [printable(one, levels - 1) for one in value if levels > 0]
    return value if value is None or isinstance(value, (bool, int)) else str(value)


def configuration(part, text, keys):
    value, error = load(text, dict, "mapping")
    settings = {key: printable(value[key], PRINTED_LEVELS) for key in keys if key in (value or {})}
    return {**part, "type": "text/cloud-config", "settings": settings, "error": error}


def template(part, text, keys):
    """Only the guest can render it. An expression within a line is taken for a word."""
    header, _, body = text.partition("\n")
    if not re.fullmatch(r"## template: jinja\s*", header, re.IGNORECASE):
        return {**part, "error": {"why": "its first line must be ## template: jinja"}}
    kind = type_by_header(body, None)
    if kind in ("text/x-shellscript", "text/cloud-boothook"):
        return {**part, "type": kind}
    if kind is None and not body.lstrip().startswith("{"):
        return {**part, "error": {"why": "its second line must be #cloud-config, or #! for a script"}}
    plain = re.sub(r"\{\{[^{}\n]*\}\}", "word", body)
    if kind == "text/cloud-config" and not re.search(r"\{[{%#]", plain) and not re.search(r"(?m)^[ \t]*\{\{", body):
        return configuration(part, f"\n{plain}", keys)
    return {**part, "mentions": [key for key in keys if re.search(rf"\b{key}['\"]?[ \t]*:", body)]}


def archive(part, text, keys):
    entries, error = load(text, list, "list")
    if error is not None:
        yield {**part, "error": error}
    for number, entry in enumerate(entries or [], 1):
        entry = {"content": entry} if isinstance(entry, str) else entry
        content = entry.get("content", "") if isinstance(entry, dict) else None
        name = f"entry {number}" if part["name"] is None else f"{part['name']}, entry {number}"
        if not isinstance(content, (str, bytes)):
            yield {**part, "name": name, "error": {"why": "it has no text as its content"}}
            continue
        fallback = "text/cloud-config" if isinstance(content, str) else "application/octet-stream"
        content = content if isinstance(content, str) else decoded(content)
        kind = str(entry.get("type") or type_by_header(content, fallback))
        headers = {str(header).lower(): str(value) for header, value in entry.items() if isinstance(value, str)}
        yield from parts_of({"name": name, "type": kind, "merge": merge_header(headers)}, content, keys)


def parts_of(part, text, keys):
    if text.strip() == "":
        return
    if part["type"] == "text/cloud-config":
        yield configuration(part, text, keys)
    elif part["type"] == "text/jinja2":
        yield template(part, text, keys)
    elif part["type"] == "text/cloud-config-archive":
        yield from archive(part, text, keys)
    else:
        yield part


def merge_header(headers):
    return headers.get("merge-type") or headers.get("x-merge-type") or ""


def decoded(data):
    """Bytes that are not UTF-8 become surrogates."""
    return data.decode("utf-8", "surrogateescape")


def all_parts(data, keys):
    if b"mime-version:" not in data[:MIME_SCAN_BYTES].lower():
        text = decoded(data)
        yield from parts_of({"name": None, "type": type_by_header(text, "text/plain"), "merge": ""}, text, keys)
        return
    message = email.message_from_string(decoded(data))
    leaves = [one for one in message.walk() if not one.is_multipart()]
    for number, leaf in enumerate(leaves, 1):
        name = f"part {number}" if message.is_multipart() else None
        part = {"name": name, "type": leaf.get_content_type(), "merge": str(merge_header(leaf))}
        payload = leaf.get_payload(decode=True)
        if GZIP_TYPES.fullmatch(part["type"]):
            try:
                payload, part["type"] = gzip.decompress(payload), "text/plain"
            except MemoryError:
                raise
            except Exception:
                yield {**part, "error": {"why": "it cannot be unpacked"}}
                continue
        text = decoded(payload)
        if part["type"] in SNIFFED_TYPES:
            part["type"] = type_by_header(text, part["type"])
        yield from parts_of(part, text, keys)


def main(path, *keys):
    with open(path, "rb") as file:
        data = file.read()
    try:
        parts = list(all_parts(data, keys))
    except (MemoryError, RecursionError):
        parts = None
    if parts is None:
        parts = [{"name": None, "type": "text/plain", "merge": "", "error": {"why": "it expands beyond the memory that its check may use"}}]
    json.dump(parts, sys.stdout)


main(*sys.argv[1:])
