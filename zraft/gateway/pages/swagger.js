// Starts Swagger UI. This is a file of its own, since the content security policy forbids inline scripts.

const place = document.getElementById("swagger-ui");

window.ui = SwaggerUIBundle({
  domNode: place,
  url: location.origin + place.dataset.schema, // A relative URL would inherit NAME:PASSWORD@, which fetch refuses.
  deepLinking: true,
  validatorUrl: null, // The default is a service on another host.
});
