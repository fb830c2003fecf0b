// Starts Swagger UI. This is a file of its own, since the content security policy forbids inline scripts.

const place = document.getElementById("swagger-ui");
const COLLAPSED = ["catalog", "nodes, elections and escort"]; // The tags of the demos.

// Swagger UI's own setting docExpansion applies to all tags alike.
function collapseDemos() {
  const wrap = (Original, {React}) => (props) => {
    const docExpansion = COLLAPSED.includes(props.tag) ? "none" : "list";
    return React.createElement(Original, {...props, getConfigs: () => ({...props.getConfigs(), docExpansion})});
  };
  return {wrapComponents: {OperationTag: wrap}};
}

window.ui = SwaggerUIBundle({
  domNode: place,
  url: location.origin + place.dataset.schema, // A relative URL would inherit NAME:PASSWORD@, which fetch refuses.
  deepLinking: true,
  defaultModelsExpandDepth: 0, // Most schemas are those of the demos.
  plugins: [collapseDemos],
  validatorUrl: null, // The default is a service on another host.
});
