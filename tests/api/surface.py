"""Turns rustdoc's JSON into the facts about a public API on which a program can depend.

A change is compatible if every earlier fact still holds. An addition that breaks programs, such as a new variant of an
exhaustive enum, therefore has to change a fact.
"""

# Programs cannot name these traits.
UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin", "TrivialClone"}


class Surface:
    """`facts` maps a public path and an aspect of its item to a description.

    `crates` maps names to rustdoc's output, and `versions` maps dependencies to their major versions. A type that has
    several public paths is named by one of `preferred`, so that it can be moved and re-exported.
    """

    def __init__(self, crates, roots, versions, preferred=()):
        self.crates, self.versions = crates, versions
        self.names, self.facts = {}, {}
        self.definitions = {
            definition(crate, item["id"]): (crate, item)
            for crate in crates.values()
            for item in crate["index"].values()
            if item["crate_id"] == 0 and str(item["id"]) in crate["paths"]
        }
        exports = [export for root in roots for export in self.exports(root, *self.definitions["module", root])]
        for path, crate, item in sorted(exports, key=lambda export: (export[0] not in preferred, export[0])):
            self.names.setdefault(definition(crate, item["id"]), path)
        for path, crate, item in exports:
            self.describe(path, crate, item)

    def exports(self, path, crate, module):
        for item in items(crate, module["inner"]["module"]["items"]):
            name, home, use = item["name"], crate, item["inner"].get("use")
            if use:
                foreign = crate, {"id": use["id"], "inner": {"foreign": use}}
                name, (home, item) = use["name"], self.definitions.get(definition(crate, use["id"]), foreign)
                if use["is_glob"]:
                    yield from self.exports(path, home, item)
                    continue
            yield f"{path}::{name}", home, item
            if "module" in item["inner"]:
                yield from self.exports(f"{path}::{name}", home, item)

    def describe(self, path, crate, item):
        ((kind, inner),) = item["inner"].items()
        shape = None
        if kind == "function":
            signature, header = inner["sig"], inner["header"]
            inputs = [["self", type_] if name == "self" else type_ for name, type_ in signature["inputs"]]
            shape = {**header, "is_const": None, "abi": None, "inputs": inputs, "output": signature["output"]}
            if header["is_const"]:
                self.facts[path, "const"] = "yes"
        elif kind in ("struct", "enum", "variant"):
            self.members(path, crate, item)
            for block in items(crate, inner.get("impls", [])):
                self.implementation(path, crate, block["inner"]["impl"])
            shape = (inner.get("discriminant") or {}).get("value")
        elif kind in ("constant", "static", "type_alias", "assoc_const", "assoc_type"):
            shape = inner["type"]
        elif kind == "struct_field":
            shape = inner
        elif kind == "foreign":
            shape = self.foreign_name(crate, item["id"])
        elif kind != "module":
            raise NotImplementedError(f"{path}: add a rule for the kind of item `{kind}`")
        self.facts[path, kind] = self.text(crate, [inner.get("generics"), shape])

    def members(self, path, crate, item):
        ((kind, inner),) = item["inner"].items()
        layout = {"variants": inner} if kind == "enum" else inner["kind"]
        ((form, body),) = layout.items() if isinstance(layout, dict) else [("unit", [])]
        if isinstance(body, list):
            ids, has_private = [id_ for id_ in body if id_ is not None], None in body
        else:
            part = "variants" if kind == "enum" else "fields"
            ids, has_private = body[part], body[f"has_stripped_{part}"]
        members = items(crate, ids)
        for member in members:
            self.describe(f"{path}::{member['name']}", crate, member)
        if not has_private and "non_exhaustive" not in item["attrs"]:
            self.facts[path, "exhaustive"] = form
            self.facts[path, "members"] = ", ".join(sorted(member["name"] for member in members))

    def implementation(self, path, crate, block):
        trait = block["trait"]
        if block["blanket_impl"] or block["is_negative"] or (trait and trait["path"] in UNSTABLE_TRAITS):
            return
        bounds, target = self.text(crate, block["generics"]), self.text(crate, block["for"])
        if trait:
            name = f"impl {self.text(crate, trait)} for {target}"
            self.facts[path, name] = bounds
        for member in items(crate, block["items"]):
            if not trait:
                self.facts[f"{path}::{member['name']}", f"impl {target}"] = bounds
                self.describe(f"{path}::{member['name']}", crate, member)
            elif "assoc_type" in member["inner"]:
                self.describe(f"<{name}>::{member['name']}", crate, member)

    def text(self, crate, node):
        """Renders a type, a bound or a signature, with names in place of rustdoc's IDs."""
        if isinstance(node, list):
            return ", ".join(filter(None, (self.text(crate, part) for part in node)))
        if not isinstance(node, dict):
            return str(node or "")
        if "id" in node:
            name = self.names.get(definition(crate, node["id"])) or self.foreign_name(crate, node["id"])
            arguments = self.text(crate, node["args"])
            return f"{name}<{arguments}>" if arguments else name
        if node == {"tuple": []}:
            return "()"
        bare = ("resolved_path", "primitive", "generic", "type", "angle_bracketed", "args")
        parts = ((key, self.text(crate, value)) for key, value in node.items())
        return " ".join(text if key in bare else f"{key}({text})" for key, text in parts if text)

    def foreign_name(self, crate, id_):
        """Types of two major versions of a dependency are different types."""
        _, package, *rest = definition(crate, id_)
        return "::".join([package + self.versions.get(package, ""), *rest])


def definition(crate, id_):
    summary = crate["paths"][str(id_)]
    return summary["kind"], *summary["path"]


def items(crate, ids):
    return [crate["index"][str(id_)] for id_ in ids]
