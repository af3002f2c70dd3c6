"""An mdBook preprocessor that points links to files outside the book at the hosted repository.

The pages use relative links, which work in a clone and on GitHub.
"""

import json
import posixpath
import re
import sys

RELATIVE_LINK = re.compile(r"(?<=\]\()[^:#)\s]+(?=[#)])")


def chapters(items):
    for item in items:
        if "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def resolve(link, page, config):
    source = config["book"]["src"]
    target = posixpath.normpath(posixpath.join(source, posixpath.dirname(page), link))
    if target.startswith(f"{source}/") and target != f"{source}/SUMMARY.md":
        return link
    repository = config["output"]["html"]["git-repository-url"]
    return f"{repository}/blob/main/{target}"


def main():
    context, book = json.load(sys.stdin.buffer)
    for chapter in chapters(book["items"]):
        page = chapter["path"].replace("\\", "/")
        chapter["content"] = RELATIVE_LINK.sub(
            lambda link: resolve(link[0], page, context["config"]), chapter["content"]
        )
    json.dump(book, sys.stdout)


# mdBook first asks whether its renderer is supported, and takes success for a yes.
if "supports" not in sys.argv:
    main()
