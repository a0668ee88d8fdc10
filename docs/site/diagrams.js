// Draws the `mermaid` code blocks of a page. The library is large, so only pages with a diagram load it.
(() => {
  const blocks = document.querySelectorAll("code.language-mermaid");
  if (blocks.length === 0) return;
  const script = document.createElement("script");
  script.src = `${path_to_root}mermaid/mermaid.tiny.js`;
  script.onload = () => {
    for (const block of blocks) {
      const diagram = document.createElement("div");
      diagram.className = "mermaid";
      diagram.textContent = block.textContent;
      block.parentElement.replaceWith(diagram);
    }
    mermaid.initialize({ startOnLoad: false, theme: "neutral" });
    mermaid.run();
  };
  document.head.append(script);
})();
